{{- /*
Whether to render the policy: true, false, or auto if nothing asks for it. Policies add up, so a default one would open
what the user's own has closed.
*/}}
{{- define "rusd.policy" -}}
{{- $policy := .Values.networkPolicy | default dict }}
{{- if kindIs "bool" $policy.enabled }}{{ $policy.enabled }}
{{- else if or $policy.clients $policy.scrapers $policy.extraIngress }}true
{{- else if .Release.IsInstall }}auto
{{- else }}
  {{- $installed := lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace (include "rusd.name" .) }}
  {{- include "rusd.owns" (list . $installed) | default "auto" }}
{{- end }}
{{- end }}

{{- if eq (include "rusd.policy" .) "true" }}
{{- $policy := .Values.networkPolicy | default dict }}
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
