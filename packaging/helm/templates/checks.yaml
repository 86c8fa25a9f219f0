{{- /* Refuses values that the schema cannot judge. It renders no object. */}}
{{- $name := include "rusd.name" . }}

{{- if ne (toString .Values.hooks.legacy) "false" }}
  {{- $images := dict "image.tag" (print ":" .Values.image.tag) }}
  {{- range (((lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec).template).spec | default dict | dig "containers" list }}
    {{- if eq .name "rusd" }}
      {{- $_ := set $images "the installed image" .image }}
    {{- end }}
  {{- end }}
  {{- range $place, $image := $images }}
    {{- with regexFind `:v?1\.[0-3]($|[-._@][^/]*$)` $image }}
      {{- fail (printf "%s is %s, but this chart needs rusd 2.0.0 or later: upgrade to the chart and the image 2.0.0 first. If that tag is no version of rusd, set hooks.legacy=false" $place (trimPrefix ":" .)) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- range $key, $tls := pick .Values "peerTLS" "clientTLS" }}
  {{- if and $tls.existingSecret $tls.issuerRef }}
    {{- fail (printf "%s has both existingSecret and issuerRef: set only one" $key) }}
  {{- end }}
{{- end }}
{{- if and .Values.clientTLS.clientCertAuth (not .Values.clientTLS.enabled) }}
  {{- fail "clientTLS.clientCertAuth needs TLS: set clientTLS.enabled" }}
{{- end }}
{{- if and .Values.backup.restoreIfEmpty (not .Values.backup.url) }}
  {{- fail "backup.restoreIfEmpty needs an archive: set backup.url" }}
{{- end }}
{{- if and (hasPrefix "file:" .Values.backup.url) (not (or .Values.backup.existingClaim .Values.extraVolumeMounts)) }}
  {{- fail (printf "backup.url %s needs a volume that all members share: set backup.existingClaim" .Values.backup.url) }}
{{- end }}
{{- range $flag, $key := dict "backup-url" "url" "backup-recipient" "recipients" }}
  {{- if and $.Values.backup.url (get $.Values.backup $key) (contains (print "-" $flag) (join " " $.Values.extraArgs)) }}
    {{- fail (printf "backup.%s and --%s in extraArgs are the same setting: set only one" $key $flag) }}
  {{- end }}
{{- end }}
{{- $idle := include "rusd.maintenance" . | splitList "," | compact }}
{{- if and $idle (include "rusd.legacy" .) }}
  {{- fail "maintenance.members needs hooks with a Role: unset hooks.legacy" }}
{{- end }}
{{- if and .Values.guardedRollout (include "rusd.legacy" .) }}
  {{- fail "guardedRollout needs hooks with a Role: unset hooks.legacy" }}
{{- end }}
{{- range $idle }}
  {{- if not (include "rusd.members" $ | splitList "," | has .) }}
    {{- fail (printf "maintenance.members names %s, but replicas is %d: count from 0" . (int $.Values.replicas)) }}
  {{- end }}
{{- end }}
{{- if and (.Values.maintenance).forceNewCluster (or (not $idle) (ne (add1 (len $idle)) (int64 .Values.replicas))) }}
  {{- fail "maintenance.forceNewCluster is for one of several members: put all others into maintenance.members" }}
{{- end }}

{{- /* Argo CD finds nothing here, so `rusdctl chart prepare` repeats these refusals. */}}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (print $name "-members") }}
{{- if $installed }}
  {{- $remedy := printf "If the installed value is wrong, delete the ConfigMap %s-members first" $name }}
  {{- $old := $installed.data.RUSD_INITIAL_CLUSTER | splitList "," | first }}
  {{- $new := include "rusd.firstPeer" . }}
  {{- if ne $old $new }}
    {{- fail (printf "the peer %s would become %s: keep peerTLS.enabled, headlessServiceName and clusterDomain as installed. %s" $old $new $remedy) }}
  {{- end }}
  {{- $directory := dig "metadata" "annotations" "rusd/directory" .Values.persistence.directory $installed }}
  {{- if ne $directory .Values.persistence.directory }}
    {{- fail (printf "persistence.directory is %q, but the members use %q: keep that. %s" .Values.persistence.directory $directory $remedy) }}
  {{- end }}
{{- else if lookup "v1" "Pod" .Release.Namespace (printf "%s-%d" $name (int .Values.replicas)) }}
  {{- fail (printf "replicas is %d, but the pod %s-%[1]d exists: install with the current number of members, and resize afterwards" (int .Values.replicas) $name) }}
{{- end }}
