{{- if .Values.podDisruptionBudget.enabled -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "rusd.metadata" (dict "top" . "name" (include "rusd.name" .)) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "rusd.selector" . | nindent 6 }}
{{- end }}
