{{- $name := include "rusd.name" . }}
{{- $replicas := int .Values.replicas }}

{{- /* Helm replays the stored hooks in a rollback, so that event cannot depend on the state of the cluster. */}}
{{- $events := list "pre-rollback" }}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (print $name "-members") }}
  {{- $installed := .data.RUSD_INITIAL_CLUSTER | splitList "," | len }}
  {{- $status := (lookup "apps/v1" "StatefulSet" $.Release.Namespace $name).status | default dict }}
  {{- $settled := eq (get $status "currentRevision") (get $status "updateRevision") }}
  {{- /* An upgrade may be the repair of a cluster that is down, or of a stuck rollout. Only a shrink waits for those. */}}
  {{- if or (lt $replicas $installed) (and $status.readyReplicas (or $settled (gt $replicas $installed))) }}
    {{- $events = append $events "pre-upgrade" }}
  {{- else if gt $replicas $installed }}
    {{- $events = append $events "post-upgrade" }}
  {{- end }}
{{- end }}
{{- /* The pods of new members do not exist yet, so the hook waits only for removals. */}}
{{- $resize := list "resize" $replicas (print "--members=" (include "rusd.members" .)) "--wait=removals" -}}
{{ include "rusd.job" (dict "top" . "name" "resize" "events" $events "args" $resize) }}
{{- if .Values.auth.enabled }}
---
{{ include "rusd.job" (dict "top" . "name" "auth" "events" (list "post-install" "post-upgrade" "post-rollback") "args" (list "enable-auth")) }}
{{- end }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-doctor
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rusd.hookLabels" . | nindent 4 }}
  annotations: {{- merge (dict "helm.sh/hook" "test") .Values.hooks.podAnnotations | toYaml | nindent 4 }}
spec: {{- include "rusd.rusdctl" (list . "doctor" "--dial-timeout=10s" "--command-timeout=60s") | nindent 2 }}
