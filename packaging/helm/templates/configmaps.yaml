{{- $name := include "rusd.name" . }}
{{- $peers := list }}
{{- $endpoints := list }}
{{- range include "rusd.members" . | splitList "," }}
  {{- $peers = append $peers (printf "%s=%s://%s.%s:2380" . (include "rusd.peerScheme" $) . (include "rusd.domain" $)) }}
  {{- $endpoints = append $endpoints (printf "%s://%s.%s:2379" (include "rusd.clientScheme" $) . (include "rusd.domain" $)) }}
{{- end -}}
# The list is not in the pod template, so that a resize restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "rusd.metadata" (dict "top" . "name" (print $name "-members") "annotations" (dict "rusd/directory" .Values.persistence.directory)) | nindent 2 }}
data:
  RUSD_INITIAL_CLUSTER: {{ join "," $peers | quote }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "rusd.metadata" (dict "top" . "name" (print $name "-client")) | nindent 2 }}
data:
  ETCDCTL_ENDPOINTS: {{ join "," $endpoints | quote }}
  {{- include "rusd.clientVariables" . | nindent 2 }}
