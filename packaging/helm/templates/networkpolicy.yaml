{{- $policy := merge (dict) (.Values.networkPolicy | default dict) }}
{{- if dig "enabled" true $policy }}
{{- $members := dict "podSelector" (dict "matchLabels" (include "rusd.selector" . | fromYaml)) }}
{{- $hooks := dict "podSelector" (dict "matchLabels" (include "rusd.hookSelector" . | fromYaml)) -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "rusd.metadata" (dict "top" . "name" (include "rusd.name" .)) | nindent 2 }}
spec:
  podSelector: {{ toJson $members.podSelector }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2380, protocol: TCP}]
      from: {{ list $members | toJson }}
    {{- range $port, $sources := dict "2379" $policy.clients "2381" $policy.scrapers }}
    - ports: [{port: {{ $port }}, protocol: TCP}]
      {{- with $sources }}
      from: {{ concat (list $members $hooks) . | toJson }}
      {{- end }}
    {{- end }}
    {{- range $policy.extraIngress }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
