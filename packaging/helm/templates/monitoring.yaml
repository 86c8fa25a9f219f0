{{- $name := include "rusd.name" . }}
{{- $monitoring := .Values.monitoring }}
{{- /* The alert rules take a job for one cluster, and etcd's mixin selects the jobs with "etcd" in their names. */}}
{{- $job := printf "etcd/%s/%s" .Release.Namespace $name }}

{{- if $monitoring.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "rusd.metadata" (list . $name) | nindent 2 }}
  {{- with $monitoring.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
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
{{- $groups := (.Files.Get "files/alerts.yaml" | fromYaml).groups | required "files/alerts.yaml has no rules: check it out as a symbolic link" }}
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
  {{- include "rusd.metadata" (list . $name) | nindent 2 }}
  {{- with $monitoring.alerts.labels }}{{ toYaml . | nindent 4 }}{{ end }}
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
  {{- include "rusd.metadata" (list . (print $name "-dashboard")) | nindent 2 }}
  {{- with $monitoring.dashboard.labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  {{ .Release.Namespace }}-{{ $name }}.json: {{ toJson $dashboard | quote }}
{{- end }}
