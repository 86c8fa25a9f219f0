{{- $name := include "rusd.name" . }}
{{- $selector := include "rusd.selector" . | fromYaml }}

{{- /* The Secrets to mount, by their directory in /etc/rusd. */}}
{{- $secrets := dict }}
{{- if .Values.peerTLS.enabled }}
  {{- $_ := set $secrets "peer" (.Values.peerTLS.existingSecret | default (print $name "-peer-tls")) }}
{{- end }}
{{- if .Values.clientTLS.enabled }}
  {{- $_ := set $secrets "server" (.Values.clientTLS.existingSecret | default (print $name "-server-tls")) }}
  {{- $_ := set $secrets "client" (include "rusd.clientSecret" .) }}
{{- end }}
{{- with .Values.backup.identitySecret }}
  {{- $_ := set $secrets "age" . }}
{{- end }}

{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
{{- if eq .Values.spreadOverNodes "preferred" }}
  {{- $term = dict "weight" 100 "podAffinityTerm" $term }}
{{- end }}
{{- $spread := dict (print .Values.spreadOverNodes "DuringSchedulingIgnoredDuringExecution") (list $term) }}
{{- $affinity := set (deepCopy .Values.affinity) "podAntiAffinity" (.Values.affinity.podAntiAffinity | default $spread) -}}

apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "rusd.metadata" (list . $name) | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "rusd.headless" . }}
  # No member is ready until the others have started.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge dict $selector .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "rusd.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      affinity: {{- toYaml $affinity | nindent 8 }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: rusd
          {{- include "rusd.container" . | nindent 10 }}
          command: [rusd]
          args: {{- include "rusd.flags" . | nindent 12 }}
          envFrom:
            - configMapRef: {name: {{ $name }}-members}
            {{- with .Values.backup.credentialsSecret }}
            - secretRef: {name: {{ quote . }}}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: MEMORY_LIMIT
              valueFrom:
                resourceFieldRef: {resource: limits.memory, divisor: "1"}
            {{- if not .Values.peerTLS.enabled }}
            - name: RUSD_AUTO_MEMBERSHIP_TOKEN
              valueFrom:
                secretKeyRef: {name: {{ .Values.peerTLS.existingTokenSecret | default (print $name "-token") | quote }}, key: token}
            {{- end }}
            {{- if and .Values.adoptEtcdData .Values.auth.enabled }}
            - {name: RUSD_COMPARE_USER, value: root}
            - name: RUSD_COMPARE_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ include "rusd.rootSecret" . | quote }}, key: {{ quote .Values.auth.passwordKey }}}
            {{- end }}
            {{- /* For kubectl exec. */}}
            {{- range $variable, $value := include "rusd.clientVariables" . | fromYaml }}
            - {name: {{ $variable }}, value: {{ $value }}}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # Converting or repairing a large data directory may take an hour.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 8
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: {{ .Values.persistence.claimName }}, mountPath: /var/lib/etcd}
            - {name: tmp, mountPath: /tmp}
            {{- range $directory, $_ := $secrets }}
            - {name: {{ $directory }}, mountPath: /etc/rusd/{{ $directory }}, readOnly: true}
            {{- end }}
            {{- if .Values.backup.existingClaim }}
            - {name: backup, mountPath: /backup}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- range $directory, $secret := $secrets }}
        - name: {{ $directory }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 0440}
        {{- end }}
        {{- with .Values.backup.existingClaim }}
        - name: backup
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: {{ .Values.persistence.claimName }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
