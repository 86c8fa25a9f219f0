{{/* The fields that the pods of members and of hooks share. */}}
{{- define "rusd.pod" -}}
automountServiceAccountToken: false
{{- /* A Service named rusd or etcd would add variables that look like settings. */}}
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "rusd.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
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
{{- define "rusd.hookLabels" -}}
{{- $own := dict "app.kubernetes.io/name" (printf "%s-hook" (include "rusd.app" .)) "app.kubernetes.io/instance" .Release.Name -}}
{{ merge $own .Values.podLabels | toYaml }}
{{- end }}

{{/*
The spec of a pod that runs rusdctl. Takes the context and the arguments.

Before an upgrade or a rollback, the cluster still has the TLS and auth settings of another revision. So the pod reads
how to connect from the installed ConfigMap, and takes whichever Secrets exist. rusdctl ignores the user while
authentication is disabled.
*/}}
{{- define "rusd.rusdctl" -}}
{{- $top := first . -}}
{{ include "rusd.pod" $top }}
restartPolicy: Never
containers:
  - name: rusdctl
    {{- include "rusd.container" $top | nindent 4 }}
    command: [rusdctl]
    args: {{ rest . | toStrings | toJson }}
    envFrom:
      - configMapRef:
          name: {{ include "rusd.name" $top }}-client
    env:
      - name: ROOT_PASSWORD
        valueFrom:
          secretKeyRef:
            name: {{ include "rusd.rootSecret" $top | quote }}
            key: {{ $top.Values.auth.passwordKey | quote }}
            {{- /* Without the Secret, the reference below would stay as it is, and become the password. */}}
            optional: {{ ne (index . 1) "enable-auth" }}
      - name: ETCDCTL_USER
        value: root:$(ROOT_PASSWORD)
    resources: {{- toYaml $top.Values.hooks.resources | nindent 6 }}
    volumeMounts:
      - {name: client, mountPath: /etc/rusd/client, readOnly: true}
volumes:
  - name: client
    secret: {secretName: {{ include "rusd.clientSecret" $top | quote }}, defaultMode: 0440, optional: true}
{{- end }}

{{/* A hook that runs rusdctl, which retries by itself. A failed Job stays, for its log. */}}
{{- define "rusd.job" -}}
{{- $hooks := .top.Values.hooks -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "rusd.metadata" (list .top (printf "%s-%s" (include "rusd.name" .top) .name)) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ join "," .events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  {{- /* A pod that cannot start now must not run after helm has given up. */}}
  activeDeadlineSeconds: {{ add $hooks.timeoutSeconds 30 }}
  template:
    metadata:
      labels: {{- include "rusd.hookLabels" .top | nindent 8 }}
      annotations: {{ toJson $hooks.podAnnotations }}
    spec:
      {{- $timeout := printf "--timeout=%ds" (int $hooks.timeoutSeconds) }}
      {{- include "rusd.rusdctl" (concat (list .top) .args (list $timeout)) | nindent 6 }}
{{- end }}
