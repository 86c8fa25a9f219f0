{{/* The fields that the pods of members and of hooks share. */}}
{{- define "rusd.pod" -}}
{{- /* A Service named rusd or etcd would add variables that look like settings. */ -}}
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- $pullSecrets := list }}
{{- range concat ((.Values.global).imagePullSecrets | default list) (.Values.imagePullSecrets | default list) }}
  {{- $pullSecrets = append $pullSecrets (kindIs "string" . | ternary (dict "name" .) .) }}
{{- end }}
{{- $fields := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- range $field, $value := set $fields "imagePullSecrets" (uniq $pullSecrets) }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* Not empty if legacy.yaml applies. */}}
{{- define "rusd.legacy" -}}
{{ if has (toString .Values.hooks.legacy) (list "true" "1.0.0") }}true{{ end }}
{{- end }}

{{/* Not empty if a Job replaces all pods, instead of Kubernetes. */}}
{{- define "rusd.guarded" -}}
{{ if or .Values.guardedRollout (include "rusd.maintenance" .) (include "rusd.rollsBesideMaintenance" .) }}true{{ end }}
{{- end }}

{{/* Not empty if a rolling update would stop a member before it reaches a pod that is still in maintenance. */}}
{{- define "rusd.rollsBesideMaintenance" -}}
{{- $name := include "rusd.name" . }}
{{- if and (not (include "rusd.legacy" .)) (eq (dig "spec" "updateStrategy" "type" "" (lookup "apps/v1" "StatefulSet" .Release.Namespace $name)) "OnDelete") }}
  {{- $idleBelow := false }}
  {{- range until (int .Values.replicas) }}
    {{- $pod := printf "%s-%d" $name . }}
    {{- $marks := dig "metadata" "annotations" dict (lookup "v1" "Pod" $.Release.Namespace $pod) }}
    {{- if get $marks "rusd/maintenance" | splitList "," | has $pod }}
      {{- $idleBelow = true }}
    {{- else if and $idleBelow $marks (not (get $marks "rusd/force-new-cluster")) (ne (get $marks "rusd/template") (include "rusd.templateHash" $)) }}
      {{- $pod }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "rusd.container" -}}
{{- $repository := .Values.image.repository }}
{{- with (.Values.global).imageRegistry }}
  {{- /* The first part of a repository is a registry only if it looks like a host. */}}
  {{- $repository = print (trimSuffix "/" .) "/" (regexReplaceAll "^(localhost|[^/]*[.:][^/]*)/" $repository "") }}
{{- end -}}
image: "{{ $repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The TLS variables of etcdctl and rusdctl. */}}
{{- define "rusd.clientVariables" -}}
{{- if .Values.clientTLS.enabled -}}
ETCDCTL_CACERT: /etc/rusd/client/ca.crt
{{- if .Values.clientTLS.clientCertAuth }}
ETCDCTL_CERT: /etc/rusd/client/tls.crt
ETCDCTL_KEY: /etc/rusd/client/tls.key
{{- end }}
{{- end }}
{{- end }}

{{/* The Services and the disruption budget must not select the pods of hooks. */}}
{{- define "rusd.hookSelector" -}}
app.kubernetes.io/name: {{ printf "%s-hook" (include "rusd.app" .) | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "rusd.hookLabels" -}}
{{ merge (include "rusd.hookSelector" . | fromYaml) .Values.podLabels (.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{- define "rusd.hookAnnotations" -}}
{{ merge dict .Values.hooks.podAnnotations (.Values.commonAnnotations | default dict) | toJson }}
{{- end }}

{{/*
The spec of a pod that runs rusdctl with "args".

Before an upgrade or a rollback, the cluster still has the TLS and auth settings of another revision. So the pod reads
how to connect from the installed ConfigMap, and takes whichever Secrets exist. rusdctl ignores the user while
authentication is disabled. A pod that is "strict" runs later, and waits for what its own revision has.
*/}}
{{- define "rusd.rusdctl" -}}
{{- $top := .top -}}
{{ include "rusd.pod" $top }}
restartPolicy: Never
containers:
  - name: rusdctl
    {{- include "rusd.container" $top | nindent 4 }}
    command: [rusdctl]
    args: {{ toJson .args }}
    envFrom:
      - configMapRef:
          name: {{ include "rusd.name" $top }}-client
          optional: {{ not .strict }}
    env:
      - name: ROOT_PASSWORD
        valueFrom:
          secretKeyRef:
            name: {{ include "rusd.rootSecret" $top | quote }}
            key: {{ $top.Values.auth.passwordKey | quote }}
            {{- /* Without the Secret, the reference below would stay as it is, and become the password. */}}
            optional: {{ not (and .strict (include "rusd.auth" $top)) }}
      - name: ETCDCTL_USER
        value: root:$(ROOT_PASSWORD)
    resources: {{- toYaml $top.Values.hooks.resources | nindent 6 }}
    volumeMounts:
      - {name: client, mountPath: /etc/rusd/client, readOnly: true}
volumes:
  - name: client
    secret:
      secretName: {{ include "rusd.clientSecret" $top | quote }}
      defaultMode: 0440
      optional: {{ not (and .strict $top.Values.clientTLS.enabled) }}
{{- end }}

{{/*
A Job that runs rusdctl, which retries by itself. A failed Job stays, for its log. Takes what rusd.metadata and
rusd.rusdctl take, the deadline in "seconds", and an "account" if it calls Kubernetes.
*/}}
{{- define "rusd.job" -}}
apiVersion: batch/v1
kind: Job
metadata: {{- include "rusd.metadata" . | nindent 2 }}
spec:
  backoffLimit: 0
  {{- /* After a drain or a preemption, another pod continues. */}}
  podFailurePolicy:
    rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}]
  {{- /* A pod that cannot start now must not run at any later time. */}}
  activeDeadlineSeconds: {{ add .seconds 30 }}
  template:
    metadata:
      labels: {{- merge (include "rusd.hookLabels" .top | fromYaml) (.labels | default dict) | toYaml | nindent 8 }}
      annotations: {{ include "rusd.hookAnnotations" .top }}
    spec:
      {{- with .account }}
      serviceAccountName: {{ . }}
      {{- end }}
      automountServiceAccountToken: {{ not (empty .account) }}
      {{- $args := append .args (printf "--timeout=%ds" (int .top.Values.hooks.timeoutSeconds)) }}
      {{- include "rusd.rusdctl" (dict "top" .top "args" $args "strict" .strict) | nindent 6 }}
{{- end }}

{{/* The service account of a hook, with its "rules". Also takes what rusd.metadata takes. */}}
{{- define "rusd.account" }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "rusd.metadata" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "rusd.metadata" . | nindent 2 }}
rules: {{- toYaml .rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "rusd.metadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .name }}}
subjects: [{kind: ServiceAccount, name: {{ .name }}, namespace: {{ .top.Release.Namespace | quote }}}]
{{- end }}
