{{- /*
What a hook does depends on the cluster, so the hook finds that out when it runs. Argo CD renders without a cluster, and
Helm replays the stored hooks in a rollback.
*/}}
{{- $name := include "rusd.name" . }}
{{- if not (include "rusd.legacy" .) }}
{{- $timeout := int .Values.hooks.timeoutSeconds }}
{{- $pods := list }}
{{- /* An upgrade with fewer replicas looks at the pod after the last. */}}
{{- range until (add1 .Values.replicas | int) }}
  {{- $pods = append $pods (printf "%s-%d" $name .) }}
{{- end }}
{{- $cleanUp := "before-hook-creation,hook-succeeded" }}

{{- $secrets := include "rusd.generatedSecrets" . }}
{{- $wanted := fromJson $secrets }}
{{- $secretNames := list }}
{{- range concat $wanted.random $wanted.authorities }}
  {{- $secretNames = append $secretNames .secret }}
  {{- range .certificates }}
    {{- $secretNames = append $secretNames .secret }}
  {{- end }}
{{- end }}

{{- $before := dict "helm.sh/hook" "pre-install,pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" $cleanUp }}
{{- $rules := list
  (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "resourceNames" (list $name) "verbs" (list "get" "patch"))
  (dict "apiGroups" (list "batch") "resources" (list "jobs") "resourceNames" (list (print $name "-rollout")) "verbs" (list "get" "delete"))
  (dict "apiGroups" (list "") "resources" (list "configmaps") "resourceNames" (list (print $name "-members")) "verbs" (list "get"))
  (dict "apiGroups" (list "") "resources" (list "pods") "resourceNames" (list (last $pods)) "verbs" (list "get")) }}
{{- with $secretNames }}
  {{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "secrets") "resourceNames" . "verbs" (list "get" "patch")) }}
  {{- /* Kubernetes cannot limit this verb to names. */}}
  {{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "secrets") "verbs" (list "create")) }}
{{- end }}
{{- $first := merge (dict "helm.sh/hook-weight" "-1") $before }}
{{- include "rusd.account" (dict "top" . "name" (print $name "-prepare") "rules" $rules "annotations" $first) }}
---
{{- /* Kubernetes expands $(NAME) in arguments. */}}
{{- $args := list "chart" "prepare" $name (printf "--replicas=%d" (int .Values.replicas)) (print "--secrets=" $secrets | replace "$" "$$") }}
{{- $args = concat $args (list (print "--peer=" (include "rusd.firstPeer" .)) (print "--directory=" .Values.persistence.directory)) }}
{{- if (.Values.maintenance).forceNewCluster }}
  {{- $args = append $args "--forced" }}
{{- end }}
{{ include "rusd.job" (dict "top" . "name" "prepare" "annotations" $before "args" $args "seconds" $timeout) }}

{{- $rules = list
  (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "resourceNames" (list $name) "verbs" (list "get"))
  (dict "apiGroups" (list "") "resources" (list "pods") "resourceNames" (initial $pods) "verbs" (list "get" "delete")) }}
{{- include "rusd.account" (dict "top" . "name" (print $name "-rollout") "rules" $rules) }}
---
{{- /* Argo CD runs PostSync hooks only once all pods are healthy, but this hook may be what repairs them. */}}
{{- $after := dict "helm.sh/hook" "post-install,post-upgrade,post-rollback" "helm.sh/hook-delete-policy" $cleanUp
  "argocd.argoproj.io/hook" "Sync" "argocd.argoproj.io/hook-delete-policy" "BeforeHookCreation,HookSucceeded" }}
{{- $args = list "chart" "roll-out" $name (.Values.auth.enabled | ternary "--enable-auth" "") | compact }}
{{- /* The timeout applies to each pod, to the resize and to authentication. */}}
{{- $seconds := mul $timeout (add .Values.replicas 3) }}
{{ include "rusd.job" (dict "top" . "name" "rollout" "annotations" $after "args" $args "seconds" $seconds "strict" true) }}
{{- end }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-doctor
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rusd.hookLabels" . | nindent 4 }}
  annotations: {{ merge (dict "helm.sh/hook" "test") (include "rusd.hookAnnotations" . | fromJson) | toJson }}
spec:
  automountServiceAccountToken: false
  {{- include "rusd.rusdctl" (dict "top" . "args" (list "doctor" "--dial-timeout=10s" "--command-timeout=60s") "strict" true) | nindent 2 }}
