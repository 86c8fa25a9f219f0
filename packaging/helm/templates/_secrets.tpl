{{/* A Secret that outlives the release, as the volumes do. */}}
{{- define "rusd.keptSecret" }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "rusd.metadata" (list .top .name) | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
    {{- with .names }}
    rusd/names: {{ quote . }}
    {{- end }}
type: {{ hasKey .data "tls.crt" | ternary "kubernetes.io/tls" "Opaque" }}
data: {{- toYaml .data | nindent 2 }}
{{- end }}

{{/* A Secret with a random value, which is generated once. */}}
{{- define "rusd.randomSecret" }}
{{- $data := (lookup "v1" "Secret" .top.Release.Namespace .name).data | default (dict .key (randAlphaNum 32 | b64enc)) }}
{{- include "rusd.keptSecret" (dict "top" .top "name" .name "data" $data) }}
{{- end }}

{{/* A CA and its certificates. A certificate is issued again if its Secret is gone, or its names or its CA have changed. */}}
{{- define "rusd.generatedCertificates" }}
{{- $namespace := .top.Release.Namespace }}
{{- $ca := (lookup "v1" "Secret" $namespace .ca).data }}
{{- if not $ca }}
  {{- $new := genCA .ca 3650 }}
  {{- $ca = dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) }}
{{- end }}
{{- include "rusd.keptSecret" (dict "top" .top "name" .ca "data" $ca) }}
{{- range .certificates }}
  {{- $old := lookup "v1" "Secret" $namespace .secret }}
  {{- $data := $old.data | default dict }}
  {{- $names := join "," .names }}
  {{- if or (ne (get $data "ca.crt") (get $ca "tls.crt")) (ne $names (dig "metadata" "annotations" "rusd/names" "" $old)) }}
    {{- $new := genSignedCert .commonName .addresses .names 3650 (buildCustomCert (get $ca "tls.crt") (get $ca "tls.key")) }}
    {{- $data = dict "ca.crt" (get $ca "tls.crt") "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) }}
  {{- end }}
  {{- include "rusd.keptSecret" (dict "top" $.top "name" .secret "data" $data "names" $names) }}
{{- end }}
{{- end }}

{{- define "rusd.requestedCertificates" }}
{{- range .certificates }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "rusd.metadata" (list $.top .secret) | nindent 2 }}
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
  issuerRef: {{ toJson $.tls.issuerRef }}
{{- end }}
{{- end }}

{{- define "rusd.certificates" }}
{{- if and .tls.enabled (not .tls.existingSecret) }}
{{- include (empty .tls.issuerRef | ternary "rusd.generatedCertificates" "rusd.requestedCertificates") . }}
{{- end }}
{{- end }}
