{{- $name := include "rusd.name" . }}
{{- $member := pick . "Values" "Release" "Chart" "Capabilities" }}
{{- if not (include "rusd.legacy" .) }}
  {{- $_ := set $member "hash" (include "rusd.templateHash" .) }}
{{- end }}

{{- $class := .Values.persistence.storageClass }}
{{- if not (or $class .Values.persistence.ignoreGlobalClass) }}
  {{- $class = coalesce (.Values.global).storageClass (.Values.global).defaultStorageClass }}
  {{- /* A claim template cannot change, and the chart 1.0.0 has ignored the global class. */}}
  {{- range ((lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec).volumeClaimTemplates }}
    {{- $class = hasKey .spec "storageClassName" | ternary (.spec.storageClassName | default "-") "" }}
  {{- end }}
{{- end -}}

apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "rusd.metadata" (dict "top" . "name" $name) | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "rusd.headless" . }}
  # No member is ready until the others have started.
  podManagementPolicy: Parallel
  updateStrategy:
    {{- if include "rusd.guarded" . }}
    type: OnDelete
    {{- else }}
    type: RollingUpdate
    # Without this, a deleted pod can return with the old template.
    rollingUpdate: {partition: 0}
    {{- end }}
  selector:
    matchLabels: {{- include "rusd.selector" . | nindent 6 }}
  template: {{- include "rusd.member" $member | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: {{ .Values.persistence.claimName }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $class }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
