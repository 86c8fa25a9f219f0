{{- range $authority := include "rusd.certificates" . | fromJsonArray }}
{{- range .tls.issuerRef | empty | ternary list .certificates }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "rusd.metadata" (dict "top" $ "name" .secret) | nindent 2 }}
spec:
  secretName: {{ .secret }}
  commonName: {{ .commonName }}
  {{- with .names }}
  dnsNames: {{ toJson . }}
  {{- end }}
  {{- with .addresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  usages: [digital signature, key encipherment, server auth, client auth]
  issuerRef: {{ toJson $authority.tls.issuerRef }}
{{- end }}
{{- end }}
