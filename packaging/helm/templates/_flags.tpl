{{/* The flags of a member. None depends on the number of replicas. */}}
{{- define "rusd.flags" -}}
{{- $domain := include "rusd.domain" . }}
{{- $peer := include "rusd.peerScheme" . }}
{{- /* rusd refuses two values for a flag of its own, so extraArgs replaces the chart's defaults. */}}
{{- $extra := join " " .Values.extraArgs }}
{{- $client := include "rusd.clientScheme" . -}}
- --name=$(POD_NAME)
- --data-dir={{ print "/var/lib/etcd/" .Values.persistence.directory | clean }}
{{- if not (contains "-memory-limit" $extra) }}
- --memory-limit=$(MEMORY_LIMIT)
{{- end }}
- --auto-membership
{{- if not (contains "-auto-membership-discovery" $extra) }}
- --auto-membership-discovery={{ $peer }}://{{ $domain }}:2380
{{- end }}
- --initial-cluster-token={{ $domain }}
- --listen-peer-urls={{ $peer }}://0.0.0.0:2380
- --initial-advertise-peer-urls={{ $peer }}://$(POD_NAME).{{ $domain }}:2380
- --listen-client-urls={{ $client }}://0.0.0.0:2379
- --advertise-client-urls={{ $client }}://$(POD_NAME).{{ $domain }}:2379
- --listen-metrics-urls=http://0.0.0.0:2381
{{- if .Values.peerTLS.enabled }}
- --peer-cert-file=/etc/rusd/peer/tls.crt
- --peer-key-file=/etc/rusd/peer/tls.key
- --peer-trusted-ca-file=/etc/rusd/peer/ca.crt
- --peer-client-cert-auth
{{- /* DNS lags behind a new pod, and a proxy changes its address. So a peer is known by its certificate's name. */}}
- --peer-skip-client-san-verification
- --peer-cert-allowed-hostname={{ $domain }}
{{- end }}
{{- if .Values.clientTLS.enabled }}
- --cert-file=/etc/rusd/server/tls.crt
- --key-file=/etc/rusd/server/tls.key
{{- end }}
{{- if .Values.clientTLS.clientCertAuth }}
- --trusted-ca-file=/etc/rusd/server/ca.crt
- --client-cert-auth
{{- end }}
{{- with .Values.autoCompaction.retention }}
- --auto-compaction-mode={{ $.Values.autoCompaction.mode }}
{{- /* Helm would print a large number with an exponent. */}}
- --auto-compaction-retention={{ kindIs "string" . | ternary . (int64 .) }}
{{- end }}
{{- with .Values.backup }}
{{- if .url }}
- {{ print "--backup-url=" .url | quote }}
{{- if not (contains "-backup-interval" $extra) }}
- --backup-interval={{ .interval }}
{{- end }}
{{- if not (contains "-backup-retention" $extra) }}
- --backup-retention={{ .retention }}
{{- end }}
{{- with .recipients }}
- {{ print "--backup-recipient=" (join "," .) | quote }}
{{- end }}
{{- if .identitySecret }}
- --backup-identity=/etc/rusd/age/identity
{{- end }}
{{- if .restoreIfEmpty }}
- --restore-if-empty
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.adoptEtcdData }}
- --adopt-etcd-data
{{- end }}
{{- if (.Values.maintenance).forceNewCluster }}
- --force-new-cluster
{{- end }}
{{- with (.Values.maintenance).voteFromCopy }}
- {{ join "," . | print "--vote-from-copy=" | quote }}
{{- end }}
{{- range .Values.extraArgs }}
- {{ quote . }}
{{- end }}
{{- end }}
