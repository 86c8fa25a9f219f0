{{- /* Helm 3 can roll back to a revision with a Secret only from a revision that also has it. */}}
{{- $owned := include "rusd.ownedSecrets" . | fromJson }}
{{- range $authority := include "rusd.certificates" . | fromJsonArray }}
  {{- range $leaf := .certificates }}
    {{- if and (hasKey $owned .secret) (not $authority.tls.issuerRef) }}
      {{- $ca := (lookup "v1" "Secret" $.Release.Namespace $authority.secret).data }}
      {{- with include "rusd.reissued" (dict "leaf" . "old" (get $owned .secret) "ca" $ca) }}
        {{- $metadata := dict "annotations" (dict "rusd/names" (join "," $leaf.names)) }}
        {{- $_ := set $owned $leaf.secret (dict "metadata" $metadata "type" "kubernetes.io/tls" "data" (fromJson .)) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range $name, $secret := $owned }}
{{- $annotations := set (pick .metadata.annotations "rusd/names") "helm.sh/resource-policy" "keep" }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "rusd.metadata" (dict "top" $ "name" $name "annotations" $annotations) | nindent 2 }}
type: {{ .type }}
data: {{- toYaml .data | nindent 2 }}
{{- end }}
