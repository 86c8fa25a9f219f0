{{/*
true: a Job enables authentication. auto: only the members do, if their store was never written. Empty: nothing does.
The templates cannot recognize a first installation, because `helm template` always reports one.
*/}}
{{- define "rusd.auth" -}}
{{- $choice := .Values.auth.enabled }}
{{- if kindIs "bool" $choice }}{{ if $choice }}true{{ end }}
{{- else if or .Values.clientTLS.clientCertAuth .Values.adoptEtcdData }}
  {{- /* These clients have no password. */}}
{{- else if and (include "rusd.legacy" .) (not .Values.auth.existingSecret) (not (lookup "v1" "ServiceAccount" .Release.Namespace "")) }}
  {{- /* legacy.yaml would render a new password each time, over the one that is in use. */}}
{{- else }}auto
{{- end }}
{{- end }}

{{/* The certificates of each kind of TLS, as JSON: the name of the CA, the values, and what to issue. */}}
{{- define "rusd.certificates" -}}
{{- $name := include "rusd.name" . }}
{{- $domain := include "rusd.domain" . }}
{{- /* With a wildcard, a resize needs no new certificate. */}}
{{- $wildcard := print "*." $domain }}
{{- $peer := dict "secret" (print $name "-peer-tls") "commonName" (print $name "-peer") "names" (list $domain $wildcard) "addresses" list }}

{{- $service := print $name "." .Release.Namespace }}
{{- $names := list $name $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) $wildcard "localhost" }}
{{- $names = concat $names .Values.clientTLS.extraNames }}
{{- $server := dict "secret" (print $name "-server-tls") "commonName" (print $name "-server") "names" $names "addresses" (list "127.0.0.1") }}
{{- $client := dict "secret" (print $name "-client-tls") "commonName" (print $name "-client") "names" list "addresses" list }}

{{- $needed := list }}
{{- $peers := dict "secret" (print $name "-peer-ca") "tls" .Values.peerTLS "certificates" (list $peer) }}
{{- $clients := dict "secret" (print $name "-client-ca") "tls" .Values.clientTLS "certificates" (list $server $client) }}
{{- range list $peers $clients }}
  {{- if and .tls.enabled (not .tls.existingSecret) }}
    {{- $needed = append $needed . }}
  {{- end }}
{{- end }}
{{- toJson $needed }}
{{- end }}

{{/* New data for the certificate "leaf", as JSON. Empty if the Secret "old" has its names and is from the "ca". */}}
{{- define "rusd.reissued" -}}
{{- $root := get .ca "tls.crt" }}
{{- $names := dig "metadata" "annotations" "rusd/names" "" .old }}
{{- if or (ne (dig "data" "ca.crt" "" .old) $root) (ne $names (join "," .leaf.names)) }}
  {{- $new := genSignedCert .leaf.commonName .leaf.addresses .leaf.names 3650 (buildCustomCert $root (get .ca "tls.key")) }}
  {{- dict "ca.crt" $root "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) | toJson }}
{{- end }}
{{- end }}

{{/* The Secrets that the chart 1.0.0 has made part of this release, by name, as JSON. A deleted certificate is empty. */}}
{{- define "rusd.ownedSecrets" -}}
{{- $owned := dict }}
{{- $missing := list }}
{{- range list "peer-ca" "peer-tls" "client-ca" "server-tls" "client-tls" "token" "root" }}
  {{- $name := printf "%s-%s" (include "rusd.name" $) . }}
  {{- $found := lookup "v1" "Secret" $.Release.Namespace $name }}
  {{- if not $found }}
    {{- $missing = append $missing $name }}
  {{- else if dig "metadata" "annotations" "cert-manager.io/certificate-name" "" $found }}
    {{- /* cert-manager has taken it over, and a stored copy would undo its renewals. */}}
  {{- else if and (include "rusd.owns" (list $ $found)) (dig "metadata" "annotations" "helm.sh/resource-policy" "" $found) }}
    {{- $_ := set $owned $name $found }}
  {{- end }}
{{- end }}
{{- range $ca := include "rusd.certificates" . | fromJsonArray }}
  {{- range .certificates }}
    {{- if $ca.tls.issuerRef }}
      {{- /* cert-manager issues it. */}}
    {{- else if and (hasKey $owned $ca.secret) (has .secret $missing) }}
      {{- $_ := set $owned .secret dict }}
    {{- else if and (hasKey $owned .secret) (has $ca.secret $missing) }}
      {{- fail (printf "the Secret %s is missing, but its certificate %s exists: restore the CA, or set existingSecret. To replace the CA, delete the Secrets of its certificates too" $ca.secret .secret) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- toJson $owned }}
{{- end }}

{{/* What the hooks create, as JSON. It leaves out what secrets.yaml renders. */}}
{{- define "rusd.generatedSecrets" -}}
{{- $owned := include "rusd.ownedSecrets" . | fromJson }}
{{- $authorities := list }}
{{- range include "rusd.certificates" . | fromJsonArray }}
  {{- $leaves := list }}
  {{- range .certificates }}
    {{- if not (hasKey $owned .secret) }}
      {{- $leaves = append $leaves . }}
    {{- end }}
  {{- end }}
  {{- if and $leaves (not .tls.issuerRef) }}
    {{- $authorities = append $authorities (dict "secret" .secret "certificates" $leaves) }}
  {{- end }}
{{- end }}
{{- $random := list }}
{{- $token := print (include "rusd.name" .) "-token" }}
{{- if not (or .Values.peerTLS.enabled .Values.peerTLS.existingTokenSecret (hasKey $owned $token)) }}
  {{- $random = append $random (dict "secret" $token "key" "token") }}
{{- end }}
{{- if and (include "rusd.auth" .) (not .Values.auth.existingSecret) (not (hasKey $owned (include "rusd.rootSecret" .))) }}
  {{- $random = append $random (dict "secret" (include "rusd.rootSecret" .) "key" .Values.auth.passwordKey) }}
{{- end }}
{{- /* Argo CD takes an object with the label "instance" for its own. */}}
{{- $labels := omit (include "rusd.labels" . | fromYaml) "app.kubernetes.io/instance" "app.kubernetes.io/version" }}
{{- dict "authorities" $authorities "random" $random "labels" $labels "annotations" (.Values.commonAnnotations | default dict) | toJson }}
{{- end }}
