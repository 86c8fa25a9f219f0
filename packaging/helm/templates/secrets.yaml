{{- $name := include "rusd.name" . }}
{{- $domain := include "rusd.domain" . }}
{{- /* With a wildcard, a resize needs no new certificate. */}}
{{- $wildcard := print "*." $domain }}

{{- $peer := dict "secret" (print $name "-peer-tls") "commonName" (print $name "-peer") "names" (list $domain $wildcard) "addresses" list }}
{{- include "rusd.certificates" (dict "top" . "tls" .Values.peerTLS "ca" (print $name "-peer-ca") "certificates" (list $peer)) }}

{{- $service := print $name "." .Release.Namespace }}
{{- $names := list $name $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) $wildcard "localhost" }}
{{- $names = concat $names .Values.clientTLS.extraNames }}
{{- $server := dict "secret" (print $name "-server-tls") "commonName" (print $name "-server") "names" $names "addresses" (list "127.0.0.1") }}
{{- $client := dict "secret" (print $name "-client-tls") "commonName" (print $name "-client") "names" list "addresses" list }}
{{- include "rusd.certificates" (dict "top" . "tls" .Values.clientTLS "ca" (print $name "-client-ca") "certificates" (list $server $client)) }}

{{- if not (or .Values.peerTLS.enabled .Values.peerTLS.existingTokenSecret) }}
{{- include "rusd.randomSecret" (dict "top" . "name" (print $name "-token") "key" "token") }}
{{- end }}

{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
{{- include "rusd.randomSecret" (dict "top" . "name" (include "rusd.rootSecret" .) "key" .Values.auth.passwordKey) }}
{{- end }}
