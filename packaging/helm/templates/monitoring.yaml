{{- $name := include "rusd.name" . }}
{{- $monitoring := .Values.monitoring }}
{{- /* The alert rules take a job for one cluster, and etcd's mixin selects the jobs with "etcd" in their names. */}}
{{- $job := printf "etcd/%s/%s" .Release.Namespace $name }}

{{- if $monitoring.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "rusd.metadata" (dict "top" . "name" $name "labels" $monitoring.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "rusd.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ $monitoring.serviceMonitor.interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}

{{- if $monitoring.alerts.enabled }}
{{- $groups := (.Files.Get "files/alerts.yaml" | fromYaml).groups }}
{{- with $manual := $monitoring.alerts.manualURL }}
  {{- range $groups }}
    {{- range .rules }}
      {{- $_ := set .annotations "runbook_url" (printf "%s/%s" (trimSuffix "/" $manual) .annotations.runbook_url) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- /* Where the job is known, the rules select it. Two releases then raise no alert twice. */}}
{{- if $monitoring.serviceMonitor.enabled }}
  {{- range $groups }}
    {{- range .rules }}
      {{- $_ := set . "expr" (regexReplaceAll `\b(rusd|etcd)_\w+` .expr (printf "${0}{job=%q}" $job) | replace "}{" ",") }}
    {{- end }}
  {{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "rusd.metadata" (dict "top" . "name" $name "labels" $monitoring.alerts.labels) | nindent 2 }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}

{{- if $monitoring.dashboard.enabled }}
{{- $dashboard := .Files.Get "files/dashboard.json" | fromJson }}
{{- $_ := set $dashboard "uid" (sha1sum $job) }}
{{- $_ := set $dashboard "title" (printf "rusd %s/%s" .Release.Namespace $name) }}
{{- $_ := set (last $dashboard.templating.list) "current" (dict "text" $job "value" $job) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "rusd.metadata" (dict "top" . "name" (print $name "-dashboard") "labels" $monitoring.dashboard.labels) | nindent 2 }}
data:
  {{ .Release.Namespace }}-{{ $name }}.json: {{ toJson $dashboard | quote }}
{{- end }}
