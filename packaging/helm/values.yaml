# NAME is the name of the StatefulSet: fullnameOverride, or else the release's name with the chart's.

# Number of members. Change it with helm upgrade, never with kubectl scale.
replicas: 3

image:
  repository: rusd
  # Empty: the chart's appVersion.
  tag: ""
  # sha256:..., which then decides instead of the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# A parent chart may also set:
#   global.imageRegistry, which replaces the registry in image.repository
#   global.imagePullSecrets, which adds names or {name: ...}
#   global.storageClass, or else global.defaultStorageClass. "-" is the class "".

# For every object and pod. Selectors and claim templates do not get them.
commonLabels: {}
commonAnnotations: {}

# rusd sizes its caches and queues from the memory limit.
resources:
  requests:
    cpu: 100m
    memory: 1Gi
  limits:
    memory: 1Gi

# These cannot change after the installation. README.md shows how to enlarge the volumes.
persistence:
  size: 8Gi
  # Empty: the class of the installed StatefulSet, or else the global one, or else the cluster's default.
  storageClass: ""
  # Argo CD cannot see the installed class. Set this there if the chart 1.0.0 has ignored a global class.
  ignoreGlobalClass: false
  # The claims are named CLAIMNAME-NAME-0 and so on.
  claimName: data
  # The data directory, relative to the root of the volume.
  directory: data

# Without existingSecret or issuerRef, a hook generates a CA and certificates for ten years. They outlive the release.
peerTLS:
  # This cannot change after the installation.
  enabled: true
  # A Secret with ca.crt, tls.crt and tls.key, for servers and clients. The certificate must name
  # NAME-headless.NAMESPACE.svc.cluster.local, and the wildcard below it.
  existingSecret: ""
  # An issuer of cert-manager that provides ca.crt, such as {kind: Issuer, name: peers}.
  issuerRef: {}
  # Without peer TLS, a member joins with the key "token" of this Secret. Empty: NAME-token is generated.
  existingTokenSecret: ""

clientTLS:
  enabled: false
  # Require a certificate from every client.
  clientCertAuth: false
  # Further DNS names for the members' certificate.
  extraNames: []
  # As in peerTLS. The certificate must name the Service, the wildcard and 127.0.0.1.
  existingSecret: ""
  # With existingSecret: a Secret with the same keys for the hooks. Empty: existingSecret.
  existingClientSecret: ""
  issuerRef: {}

auth:
  # auto: a store that was never written requires a login from its first start. Any other stays as it is. This does
  # nothing with clientTLS.clientCertAuth or adoptEtcdData. true: a Job also enables authentication on a store with data.
  # false: a new store is open. No value disables authentication, or changes root's password afterwards.
  enabled: auto
  # The Secret with root's password. Empty: NAME-root is generated. Back it up with the data.
  existingSecret: ""
  passwordKey: password

backup:
  # s3://BUCKET/PREFIX, az://CONTAINER/PREFIX, gs://BUCKET/PREFIX, or file:///backup with existingClaim. Empty: no backup.
  url: ""
  # A Secret with AWS_*, AZURE_* or GOOGLE_* variables.
  credentialsSecret: ""
  # A claim that all members mount at /backup. Across nodes, it must be ReadWriteMany.
  existingClaim: ""
  interval: 1s
  retention: 168h
  # Encrypt to these age public keys.
  recipients: []
  # A Secret whose key "identity" is the age private key, for restores and test restores.
  identitySecret: ""
  # Restore from the backup if all volumes are empty.
  restoreIfEmpty: false

autoCompaction:
  # periodic or revision.
  mode: periodic
  # A duration such as 1h, or a number of revisions. 0: no automatic compaction.
  retention: 0

# The labels are those by which the Prometheus Operator and Grafana's sidecar select objects.
monitoring:
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}
  alerts:
    enabled: false
    # The address of a copy of rusd's repository. Each alert's runbook_url is a path below it.
    manualURL: ""
    labels: {}
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"

# Convert the data of etcd that is found on a volume.
adoptEtcdData: false

# Further flags of rusd, such as --quota-backend-bytes=4GiB.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# Further containers of each member's pod.
initContainers: []
sidecars: []

# These replace initialDelaySeconds, periodSeconds, timeoutSeconds, successThreshold or failureThreshold.
startupProbe: {}
livenessProbe: {}
readinessProbe: {}
# How long a pod that is deleted still serves, while its endpoint is withdrawn. It needs Kubernetes 1.30.
stopDelaySeconds: 5

# false: Kubernetes replaces the pods, after a hook has checked the quorum. true: a Job evicts them, and checks before each
# one. That also guards against a failure during the rollout, but kubectl rollout restart and status do not work.
guardedRollout: false

# README.md has the runbooks that use these.
maintenance:
  # The ordinals of the pods that run with their volume, but without a member.
  members: []
  # The one member that is not listed removes all others. This cannot be undone.
  forceNewCluster: false
  # IDs such as copy-1a2b3c4d, from the logs of members whose files are a copy. Those members then vote without waiting
  # for every voter, which can lose the writes since the copy. An ID acts on no later copy.
  voteFromCopy: []

# Only members can reach the peer port. Ports that are not named here are closed.
networkPolicy:
  # auto: only if one of the lists below is set, or the release already has its policy. Policies add up, so true without
  # clients opens the client port even if a policy of yours closes it.
  enabled: auto
  # Who can reach the client port, such as [{podSelector: {matchLabels: {app: web}}}]. Empty: everyone.
  clients: []
  # Likewise for the port of metrics and probes.
  scrapers: []
  # Further rules, such as for the ports of sidecars.
  extraIngress: []

hooks:
  # For the checks and the resize before an upgrade, and for each pod of a rollout. Keep it below the --timeout of helm.
  timeoutSeconds: 240
  # true or 1.0.0: use hooks that need no Role, with the limits in README.md. auto: use the others.
  # false: as auto, but also accept an image whose tag looks like a version before 2.0.0.
  legacy: auto
  podAnnotations: {}
  resources:
    requests:
      cpu: 10m
      memory: 32Mi
    limits:
      memory: 256Mi

service:
  type: ClusterIP
  # PreferClose sends clients to a member in their own zone. It needs Kubernetes 1.31.
  trafficDistribution: ""
  annotations: {}
serviceAccount:
  annotations: {}
podDisruptionBudget:
  enabled: true

# preferred: members may share a node if they must. required: never. Both prefer different zones.
# affinity.podAntiAffinity replaces these rules.
spreadOverNodes: preferred
affinity: {}
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1001
  runAsGroup: 1001
  fsGroup: 1001
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# These cannot change after the installation.
nameOverride: ""
fullnameOverride: ""
# Empty: NAME-headless.
headlessServiceName: ""
clusterDomain: cluster.local
