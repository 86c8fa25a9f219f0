replicas: 5
imagePullSecrets: [{name: registry}]
persistence: {storageClass: fast}
peerTLS: {issuerRef: {kind: Issuer, name: peers}}
clientTLS: {enabled: true, clientCertAuth: true, extraNames: [etcd.example.com], issuerRef: {name: clients}}
auth: {enabled: true}
backup:
  url: s3://bucket/prefix?region=eu-west-1&endpoint=https://s3.example.com
  credentialsSecret: aws
  existingClaim: archive
  recipients: [age1first, age1second]
  identitySecret: age
  restoreIfEmpty: true
autoCompaction: {mode: revision, retention: 10000000}
monitoring:
  serviceMonitor: {enabled: true, labels: {release: prometheus}}
  alerts: {enabled: true, labels: {release: prometheus}}
  dashboard: {enabled: true}
adoptEtcdData: true
extraArgs: [--quota-backend-bytes=4GiB]
extraEnv: [{name: RUSD_LOG_LEVEL, value: warn}]
extraVolumes: [{name: audit, emptyDir: {}}]
extraVolumeMounts: [{name: audit, mountPath: /audit}]
hooks: {podAnnotations: {sidecar: "false"}}
service: {type: LoadBalancer, trafficDistribution: PreferClose, annotations: {internal: "true"}}
serviceAccount: {annotations: {role: backup}}
spreadOverNodes: required
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: ssd, operator: Exists}]}]}
topologySpreadConstraints:
  - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {team: "1"}}}
nodeSelector: {pool: storage}
tolerations: [{key: storage, operator: Exists}]
priorityClassName: system-cluster-critical
podLabels: {team: "1"}
podAnnotations: {note: "a: b"}
global: {imageRegistry: mirror.example.com, imagePullSecrets: [mirror, {name: registry}], defaultStorageClass: slow}
image: {repository: "old.example.com:5000/team/rusd", digest: "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"}
commonLabels: {owner: storage}
commonAnnotations: {contact: "$(POD_NAME)"}
readinessProbe: {periodSeconds: 7}
networkPolicy:
  clients: [{podSelector: {matchLabels: {app: web}}}]
  extraIngress: [{ports: [{port: 9000}]}]
initContainers:
  - name: first
    image: first
    securityContext: &restricted {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
sidecars: [{name: beside, image: beside, securityContext: *restricted}]
maintenance: {voteFromCopy: [copy-1a2b3c4d, copy-00000001]}
