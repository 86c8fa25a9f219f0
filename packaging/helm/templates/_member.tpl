{{/* The hooks compare this with each pod's annotation, to learn which pods an upgrade replaces. */}}
{{- define "rusd.templateHash" -}}
{{ include "rusd.member" . | fromYaml | toJson | sha256sum | trunc 16 }}
{{- end }}

{{/* The pod template of the members. Takes the context, optionally with its "hash". */}}
{{- define "rusd.member" -}}
{{- $name := include "rusd.name" . }}
{{- $selector := include "rusd.selector" . | fromYaml }}

{{- /* The Secrets to mount, by their directory in /etc/rusd. */}}
{{- $secrets := dict }}
{{- if .Values.peerTLS.enabled }}
  {{- $_ := set $secrets "peer" (.Values.peerTLS.existingSecret | default (print $name "-peer-tls")) }}
{{- end }}
{{- if .Values.clientTLS.enabled }}
  {{- $_ := set $secrets "server" (.Values.clientTLS.existingSecret | default (print $name "-server-tls")) }}
  {{- $_ := set $secrets "client" (include "rusd.clientSecret" .) }}
{{- end }}
{{- with .Values.backup.identitySecret }}
  {{- $_ := set $secrets "age" . }}
{{- end }}
{{- $hasPassword := include "rusd.auth" . }}
{{- if $hasPassword }}
  {{- $_ := set $secrets "initial-root" (include "rusd.rootSecret" .) }}
{{- end }}

{{- $node := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
{{- $zone := merge (dict "topologyKey" "topology.kubernetes.io/zone") $node }}
{{- $preferred := list (dict "weight" 50 "podAffinityTerm" $zone) }}
{{- $spread := dict }}
{{- if eq .Values.spreadOverNodes "preferred" }}
  {{- $preferred = prepend $preferred (dict "weight" 100 "podAffinityTerm" $node) }}
{{- else }}
  {{- $_ := set $spread "requiredDuringSchedulingIgnoredDuringExecution" (list $node) }}
{{- end }}
{{- $_ := set $spread "preferredDuringSchedulingIgnoredDuringExecution" $preferred }}
{{- $affinity := set (deepCopy .Values.affinity) "podAntiAffinity" (.Values.affinity.podAntiAffinity | default $spread) }}

{{- $maintenance := include "rusd.maintenance" . }}
{{- $annotations := dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "tmp" }}
{{- $annotations = merge dict .Values.podAnnotations (.Values.commonAnnotations | default dict) $annotations }}
{{- with $maintenance }}
  {{- $_ := set $annotations "rusd/maintenance" . }}
{{- end }}
{{- if (.Values.maintenance).forceNewCluster }}
  {{- $_ := set $annotations "rusd/force-new-cluster" "true" }}
{{- end }}

{{- /* Converting or repairing a large data directory may take an hour. */}}
{{- $probes := dict
  "startupProbe" (dict "periodSeconds" 2 "timeoutSeconds" 5 "failureThreshold" 1800)
  "livenessProbe" (dict "periodSeconds" 10 "timeoutSeconds" 10 "failureThreshold" 8)
  "readinessProbe" (dict "periodSeconds" 2 "timeoutSeconds" 5 "failureThreshold" 3) }}
{{- $stopDelay := hasKey .Values "stopDelaySeconds" | ternary .Values.stopDelaySeconds 5 | int -}}

metadata:
  labels: {{- merge dict $selector .Values.podLabels (.Values.commonLabels | default dict) | toYaml | nindent 4 }}
  annotations: {{- toYaml $annotations | nindent 4 }}
    {{- with .hash }}
    rusd/template: {{ quote . }}
    {{- end }}
spec:
  {{- include "rusd.pod" . | nindent 2 }}
  serviceAccountName: {{ $name }}
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: {{ add 30 $stopDelay }}
  affinity: {{- toYaml $affinity | nindent 4 }}
  {{- with .Values.topologySpreadConstraints }}
  topologySpreadConstraints: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.initContainers }}
  initContainers: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: rusd
      {{- include "rusd.container" . | nindent 6 }}
      {{- if $maintenance }}
      command: [rusdctl, chart, idle, "--pod=$(POD_NAME)", "--pods={{ $maintenance }}", "--", rusd]
      {{- else }}
      command: [rusd]
      {{- end }}
      args: {{- include "rusd.flags" . | nindent 8 }}
      envFrom:
        - configMapRef: {name: {{ $name }}-members}
        {{- with .Values.backup.credentialsSecret }}
        - secretRef: {name: {{ quote . }}}
        {{- end }}
      env:
        - name: POD_NAME
          valueFrom:
            fieldRef: {fieldPath: metadata.name}
        - name: NODE_NAME
          valueFrom:
            fieldRef: {fieldPath: spec.nodeName}
        - name: MEMORY_LIMIT
          valueFrom:
            resourceFieldRef: {resource: limits.memory, divisor: "1"}
        {{- if not .Values.peerTLS.enabled }}
        - name: RUSD_AUTO_MEMBERSHIP_TOKEN
          valueFrom:
            secretKeyRef: {name: {{ .Values.peerTLS.existingTokenSecret | default (print $name "-token") | quote }}, key: token}
        {{- end }}
        {{- if $hasPassword }}
        - {name: RUSD_INITIAL_ROOT_PASSWORD_FILE, value: {{ print "/etc/rusd/initial-root/" .Values.auth.passwordKey | quote }}}
        {{- end }}
        {{- if and .Values.adoptEtcdData (eq (include "rusd.auth" .) "true") }}
        - {name: RUSD_COMPARE_USER, value: root}
        - name: RUSD_COMPARE_PASSWORD
          valueFrom:
            secretKeyRef: {name: {{ include "rusd.rootSecret" . | quote }}, key: {{ quote .Values.auth.passwordKey }}}
        {{- end }}
        {{- /* For kubectl exec. */}}
        {{- range $variable, $value := include "rusd.clientVariables" . | fromYaml }}
        - {name: {{ $variable }}, value: {{ $value }}}
        {{- end }}
        {{- range .Values.extraEnv }}
        - {{ toJson . }}
        {{- end }}
      ports:
        - {name: client, containerPort: 2379}
        - {name: peer, containerPort: 2380}
        - {name: metrics, containerPort: 2381}
      {{- range $probe, $defaults := $probes }}
      {{ $probe }}:
        httpGet: {path: {{ eq $probe "readinessProbe" | ternary "/readyz" "/livez" }}, port: metrics}
        {{- merge dict (get $.Values $probe | default dict) $defaults | toYaml | nindent 8 }}
      {{- end }}
      {{- if and $stopDelay (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
      # The member serves until every node has withdrawn its endpoint, so its clients reconnect to another.
      lifecycle:
        preStop:
          sleep: {seconds: {{ $stopDelay }}}
      {{- end }}
      resources: {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - {name: {{ .Values.persistence.claimName }}, mountPath: /var/lib/etcd}
        - {name: tmp, mountPath: /tmp}
        {{- range $directory, $_ := $secrets }}
        - {name: {{ $directory }}, mountPath: /etc/rusd/{{ $directory }}, readOnly: true}
        {{- end }}
        {{- if .Values.backup.existingClaim }}
        - {name: backup, mountPath: /backup}
        {{- end }}
        {{- range .Values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
    {{- range .Values.sidecars }}
    - {{ toJson . }}
    {{- end }}
  volumes:
    - {name: tmp, emptyDir: {}}
    {{- range $directory, $secret := $secrets }}
    - name: {{ $directory }}
      secret: {secretName: {{ quote $secret }}, defaultMode: 0440}
    {{- end }}
    {{- with .Values.backup.existingClaim }}
    - name: backup
      persistentVolumeClaim: {claimName: {{ quote . }}}
    {{- end }}
    {{- range .Values.extraVolumes }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
