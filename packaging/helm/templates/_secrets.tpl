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

{{/* What `rusdctl chart prepare` creates, as JSON. No rendering has a secret, so two renderings are equal. */}}
{{- define "rusd.generatedSecrets" -}}
{{- $authorities := list }}
{{- range include "rusd.certificates" . | fromJsonArray }}
  {{- if not .tls.issuerRef }}
    {{- $authorities = append $authorities (omit . "tls") }}
  {{- end }}
{{- end }}
{{- $random := list }}
{{- if not (or .Values.peerTLS.enabled .Values.peerTLS.existingTokenSecret) }}
  {{- $random = append $random (dict "secret" (print (include "rusd.name" .) "-token") "key" "token") }}
{{- end }}
{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
  {{- $random = append $random (dict "secret" (include "rusd.rootSecret" .) "key" .Values.auth.passwordKey) }}
{{- end }}
{{- /* Argo CD takes an object with the label "instance" for its own. */}}
{{- $labels := omit (include "rusd.labels" . | fromYaml) "app.kubernetes.io/instance" "app.kubernetes.io/version" }}
{{- dict "authorities" $authorities "random" $random "labels" $labels "annotations" (.Values.commonAnnotations | default dict) | toJson }}
{{- end }}
