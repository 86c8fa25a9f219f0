{{- /*
What a hook does depends on the cluster, so the hook finds that out when it runs. Argo CD renders without a cluster, and
Helm replays the stored hooks in a rollback.
*/}}
{{- $name := include "rusd.name" . }}
{{- if not (include "rusd.legacy" .) }}
{{- $guarded := include "rusd.guarded" . }}
{{- $timeout := int .Values.hooks.timeoutSeconds }}
{{- $pods := list }}
{{- /* An upgrade with fewer replicas looks at the pod after the last. */}}
{{- range until (add1 .Values.replicas | int) }}
  {{- $pods = append $pods (printf "%s-%d" $name .) }}
{{- end }}
{{- $cleanUp := "before-hook-creation,hook-succeeded" }}
{{- $template := print "--template=" (include "rusd.templateHash" .) }}
{{- /* A Job cannot change, and Argo CD ignores a change of hooks. So each value changes this Job's name. */}}
{{- $hash := list $name .Release.Revision .Chart.Version .Chart.AppVersion .Values $template | toJson | sha256sum }}
{{- $update := printf "%s-update-%s" (trunc 45 $name) (trunc 10 $hash) }}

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
  (dict "apiGroups" (list "") "resources" (list "configmaps") "resourceNames" (list (print $name "-members")) "verbs" (list "get"))
  (dict "apiGroups" (list "") "resources" (list "pods") "resourceNames" $pods "verbs" (list "get")) }}
{{- /* Kubernetes expands $(NAME) in arguments. */}}
{{- $args := list "chart" "prepare" $name (printf "--replicas=%d" (int .Values.replicas)) (print "--secrets=" $secrets | replace "$" "$$") }}
{{- $args = concat $args (list (print "--peer=" (include "rusd.firstPeer" .)) (print "--directory=" .Values.persistence.directory)) }}
{{- if (.Values.maintenance).forceNewCluster }}
  {{- $args = append $args "--forced" }}
{{- end }}
{{- $args = concat $args (list $template (print "--job=" $update) (and $guarded "--guarded")) | compact }}
{{- $rules = append $rules (dict "apiGroups" (list "batch") "resources" (list "jobs") "verbs" (list "get" "list" "delete")) }}
{{- /* With a cluster, even an empty list is an object. So no stored revision has this flag, and it refuses no rollback. */}}
{{- if and (eq (include "rusd.policy" .) "auto") (not (lookup "v1" "ServiceAccount" .Release.Namespace "")) }}
  {{- $args = append $args "--no-policy" }}
  {{- $rules = append $rules (dict "apiGroups" (list "networking.k8s.io") "resources" (list "networkpolicies") "resourceNames" (list $name) "verbs" (list "get")) }}
{{- end }}
{{- with $secretNames }}
  {{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "secrets") "resourceNames" . "verbs" (list "get" "patch")) }}
  {{- /* Kubernetes cannot limit this verb to names. */}}
  {{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "secrets") "verbs" (list "create")) }}
{{- end }}
{{- $first := merge (dict "helm.sh/hook-weight" "-1") $before }}
{{- $account := print $name "-prepare" }}
{{- include "rusd.account" (dict "top" . "name" $account "rules" $rules "annotations" $first) }}
---
{{ include "rusd.job" (dict "top" . "name" $account "account" $account "annotations" $before "args" $args "seconds" $timeout) }}

{{- $account = print $name "-rollout" }}
{{- $rules = list
  (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "resourceNames" (list $name) "verbs" (list "get" (empty $guarded | ternary "patch" "") | compact))
  (dict "apiGroups" (list "") "resources" (list "pods") "resourceNames" (initial $pods) "verbs" (list "get" "delete")) }}
{{- $args = list "chart" "roll-out" $name (eq (include "rusd.auth" .) "true" | ternary "--enable-auth" "") | compact }}
{{- /* The timeout applies to each pod, to the resize and to authentication. */}}
{{- $seconds := mul $timeout (add .Values.replicas 3) }}
{{- $args = concat $args (list $template (print "--job=" $update) (and $guarded "--evict")) | compact }}
{{- $rules = append $rules (dict "apiGroups" (list "batch") "resources" (list "jobs") "resourceNames" (list $update) "verbs" (list "get" "patch")) }}
{{- if $guarded }}
  {{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "pods/eviction") "resourceNames" (initial $pods) "verbs" (list "create")) }}
{{- end }}
---
{{- /* With --wait, Helm runs no later hook until all pods are ready. So the repair is an ordinary object. */}}
{{ include "rusd.job" (dict "top" . "name" $update "account" $account "labels" (dict "rusd/update" $name) "args" $args "seconds" $seconds "strict" true) }}
{{- $args = list "chart" "wait" $update }}
{{- $seconds = add $seconds 30 }}
{{- include "rusd.account" (dict "top" . "name" $account "rules" $rules) }}
---
{{- /* Argo CD runs PostSync hooks only once all pods are healthy, and would never report a failure. */}}
{{- $after := dict "helm.sh/hook" "post-install,post-upgrade,post-rollback" "helm.sh/hook-delete-policy" $cleanUp
  "argocd.argoproj.io/hook" "Sync" "argocd.argoproj.io/hook-delete-policy" "BeforeHookCreation,HookSucceeded" }}
{{ include "rusd.job" (dict "top" . "name" $account "account" $account "annotations" $after "args" $args "seconds" $seconds) }}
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
