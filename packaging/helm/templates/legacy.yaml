{{- /*
For a user who may not create Roles, this file replaces the Jobs of hooks.yaml.
Helm generates the Secrets and decides when to resize, and Kubernetes replaces the pods.
*/}}

{{- /* As a hook, it belongs to no release, like the Secrets of `rusdctl chart prepare`. */}}
{{- define "rusd.legacySecret" }}
{{- /* Argo CD cannot look a Secret up, and would replace it in each sync. */}}
{{- $annotations := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-weight" "-1" "helm.sh/resource-policy" "keep"
  "argocd.argoproj.io/hook" "Skip" "rusd/names" (.names | default "") }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "rusd.metadata" (dict "top" .top "name" .name "annotations" $annotations) | nindent 2 }}
type: {{ hasKey .data "tls.crt" | ternary "kubernetes.io/tls" "Opaque" }}
data: {{- toYaml .data | nindent 2 }}
{{- end }}

{{- if include "rusd.legacy" . }}
{{- $name := include "rusd.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $wanted := include "rusd.generatedSecrets" . | fromJson }}
{{- range $wanted.random }}
  {{- if not (lookup "v1" "Secret" $namespace .secret) }}
    {{- include "rusd.legacySecret" (dict "top" $ "name" .secret "data" (dict .key (randAlphaNum 32 | b64enc))) }}
  {{- end }}
{{- end }}
{{- range $wanted.authorities }}
  {{- $ca := (lookup "v1" "Secret" $namespace .secret).data }}
  {{- if not $ca }}
    {{- $new := genCA .secret 3650 }}
    {{- $ca = dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) }}
    {{- include "rusd.legacySecret" (dict "top" $ "name" .secret "data" $ca) }}
  {{- end }}
  {{- range .certificates }}
    {{- $secret := .secret }}
    {{- $old := lookup "v1" "Secret" $namespace .secret }}
    {{- $names := join "," .names }}
    {{- with include "rusd.reissued" (dict "leaf" . "old" $old "ca" $ca) }}
      {{- include "rusd.legacySecret" (dict "top" $ "name" $secret "data" (fromJson .) "names" $names) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $replicas := int .Values.replicas }}
{{- /* Helm replays the stored hooks in a rollback, so that event cannot depend on the state of the cluster. */}}
{{- $events := "pre-rollback" }}
{{- with lookup "v1" "ConfigMap" $namespace (print $name "-members") }}
  {{- $installed := .data.RUSD_INITIAL_CLUSTER | splitList "," | len }}
  {{- $status := (lookup "apps/v1" "StatefulSet" $namespace $name).status | default dict }}
  {{- $settled := eq (get $status "currentRevision") (get $status "updateRevision") }}
  {{- /* An upgrade may be the repair of a cluster that is down, or of a stuck rollout. Only a shrink waits for those. */}}
  {{- if or (lt $replicas $installed) (and $status.readyReplicas (or $settled (gt $replicas $installed))) }}
    {{- $events = "pre-rollback,pre-upgrade" }}
  {{- else if gt $replicas $installed }}
    {{- $events = "pre-rollback,post-upgrade" }}
  {{- end }}
{{- end }}
{{- $hook := dict "helm.sh/hook" $events "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $job := dict "top" . "seconds" .Values.hooks.timeoutSeconds "annotations" $hook }}
{{- $args := list "resize" (toString $replicas) (print "--members=" (include "rusd.members" .)) "--wait=removals" }}
---
{{ include "rusd.job" (merge (dict "name" (print $name "-resize") "args" $args) $job) }}
{{- if eq (include "rusd.auth" .) "true" }}
{{- $_ := set $hook "helm.sh/hook" "post-install,post-upgrade,post-rollback" }}
---
{{ include "rusd.job" (merge (dict "name" (print $name "-auth") "args" (list "enable-auth") "strict" true) $job) }}
{{- end }}
{{- end }}
