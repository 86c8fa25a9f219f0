{{- define "rusd.app" -}}
{{ .Values.nameOverride | default .Chart.Name }}
{{- end }}

{{/* Kubernetes appends up to 11 characters to the name of a StatefulSet, within a label of 63. */}}
{{- define "rusd.name" -}}
{{- $app := include "rusd.app" . }}
{{- $name := contains $app .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $app) }}
{{- $name = .Values.fullnameOverride | default $name }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,51}$" $name) }}
{{- fail (printf "the name %q must begin with a letter and have at most 52 letters, digits and hyphens: set fullnameOverride" $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{- define "rusd.headless" -}}
{{ .Values.headlessServiceName | default (printf "%s-headless" (include "rusd.name" .)) }}
{{- end }}

{{/* The DNS name of all members. Each member has a name below it. */}}
{{- define "rusd.domain" -}}
{{ include "rusd.headless" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "rusd.peerScheme" -}}
{{ .Values.peerTLS.enabled | ternary "https" "http" }}
{{- end }}

{{- define "rusd.clientScheme" -}}
{{ .Values.clientTLS.enabled | ternary "https" "http" }}
{{- end }}

{{/* The members' names, separated by commas. */}}
{{- define "rusd.members" -}}
{{ range $i := until (int .Values.replicas) }}{{ if $i }},{{ end }}{{ include "rusd.name" $ }}-{{ $i }}{{ end }}
{{- end }}

{{/* The first entry of --initial-cluster. */}}
{{- define "rusd.firstPeer" -}}
{{ printf "%s-0=%s://%[1]s-0.%[3]s:2380" (include "rusd.name" .) (include "rusd.peerScheme" .) (include "rusd.domain" .) }}
{{- end }}

{{- define "rusd.selector" -}}
app.kubernetes.io/name: {{ include "rusd.app" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "rusd.labels" -}}
{{- $own := dict "app.kubernetes.io/version" .Chart.AppVersion "app.kubernetes.io/managed-by" .Release.Service -}}
{{ merge $own (include "rusd.selector" . | fromYaml) (.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{/* Takes the context as "top", a "name", and optionally "labels" and "annotations". */}}
{{- define "rusd.metadata" -}}
name: {{ quote .name }}
namespace: {{ .top.Release.Namespace | quote }}
labels: {{- merge dict (.labels | default dict) (include "rusd.labels" .top | fromYaml) | toYaml | nindent 2 }}
{{- with merge dict (.annotations | default dict) (.top.Values.commonAnnotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Takes the context and a result of lookup. Not empty if this chart has rendered that object for this release. */}}
{{- define "rusd.owns" -}}
{{- $release := dig "metadata" "annotations" "meta.helm.sh/release-name" "" (last .) }}
{{- $app := dig "metadata" "labels" "app.kubernetes.io/name" "" (last .) }}
{{- if and (eq $release (first .).Release.Name) (eq $app (include "rusd.app" (first .))) }}true{{ end }}
{{- end }}

{{/* The names of the pods in maintenance, separated by commas. */}}
{{- define "rusd.maintenance" -}}
{{- $names := list }}
{{- range (.Values.maintenance).members }}
  {{- $names = append $names (printf "%s-%d" (include "rusd.name" $) (int .)) }}
{{- end }}
{{- $names | uniq | sortAlpha | join "," }}
{{- end }}

{{- define "rusd.rootSecret" -}}
{{ .Values.auth.existingSecret | default (printf "%s-root" (include "rusd.name" .)) }}
{{- end }}

{{- define "rusd.clientSecret" -}}
{{- $tls := .Values.clientTLS -}}
{{ coalesce $tls.existingClientSecret $tls.existingSecret (printf "%s-client-tls" (include "rusd.name" .)) }}
{{- end }}
