# The objects are named after the release, RELEASE-nameOverride, or fullnameOverride. Set one of
# these in a parent chart that uses the release's name itself. The name cannot change later.
nameOverride: ""
fullnameOverride: ""

# The image, and the names of the Secrets for pulling it. The default is ghcr.io/distlock/distlock
# at the chart's appVersion, or between releases the image that make image builds.
image: ""
imagePullSecrets: []
imagePullPolicy: ""

# The number of members: 1, 3 or 5.
members: 3

# true keeps even the first installation from forming a cluster, so that you can restore a backup.
join: false

# true stops all members, and starts a pod that restores a backup from its standard input.
restore: false

# An upgrade that would remove the majority is refused, unless this is the number of its revision.
forceRevision: 0

# The Service for clients.
service:
  type: ClusterIP
  annotations: {}
  labels: {}
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  externalTrafficPolicy: ""
  ipFamilyPolicy: ""
  # Under TLS, both ports declare https. Some gateways need other names, such as {grpc: HTTP2, http: HTTPS}.
  appProtocols: {}

# The cluster's DNS domain, so that the HTTP port accepts the Service's full name.
clusterDomain: cluster.local

# The Secret with peer-ca.crt, and POD.crt and POD.key for each pod. The default is NAME-peers.
peerSecret: ""

# A Secret to mount at /etc/distlock/files, for client TLS, a policy and token hashes.
filesSecret: ""

# Authenticates pods by their service account tokens. It needs client TLS. In each client pod, mount a
# projected volume with the source serviceAccountToken: {path: token, audience: distlock}, and set
# DISTLOCK_TOKEN_FILE to that file.
workloadIdentity:
  enabled: false
  # Each of these namespaces may acquire, read and watch the locks under NAMESPACE/.
  namespaces: []
  # The principals that may do everything, such as cert:ops. For other rules, use settings.policy instead.
  operators: []
  # The cluster's issuer, as shown by kubectl get --raw /.well-known/openid-configuration.
  # Its keys come from the API server, so pods need not reach this address.
  issuer: https://kubernetes.default.svc.cluster.local
  # Fetch the keys from the issuer's public address instead, if the API server lacks some of them, as reported for EKS.
  publicKeys: false
  audience: distlock

# What healthy means for your locks, such as [{lock: jobs/report, succeeds-every: 26h}]; see distlock expectations --help.
# A change restarts no pod.
expectations: []

# More server flags, without their dashes, such as {max-ttl: 1h, http-host: [a.example.org, b.example.org]}.
# Without workloadIdentity, set either policy, or address: 0.0.0.0 to let every pod acquire and break locks.
settings: {}

# Each member's volume. Kubernetes does not let you change these after the installation.
storage:
  size: 4Gi
  className: ""

# After a restart, a member must reconnect its clients before their leases expire. With more than a few
# hundred, raise requests.cpu: see "Size the CPU for a restart" in docs/operations.md.
# A CPU limit can pause the leader for long enough to cause an election.
# Set limits.memory, such as 512Mi: a member refuses new locks before it reaches that limit.
# Without one, it assumes that it may use all of the node's memory.
resources:
  requests:
    cpu: 100m
    memory: 256Mi

# required puts each member on its own node. preferred also allows a one-node test cluster.
antiAffinity: required
nodeSelector: {}
tolerations: []
priorityClassName: ""
# A constraint without a labelSelector selects the members.
topologySpreadConstraints: []
# nodeAffinity applies to all pods, and the rest to the members. podAntiAffinity replaces the rules of antiAffinity.
affinity: {}

# Labels for all objects and pods, but not for the volume claims.
commonLabels: {}
# Labels and annotations for the members.
podLabels: {}
podAnnotations: {}
statefulSetAnnotations: {}

# The pods of the bootstrap Job and of a restore.
jobs:
  # By default they reserve nothing and have no limits, so that they fit into a quota that the members fill.
  # Set this if a LimitRange demands a minimum. A restore needs about as much memory as a member.
  resources: {}
  # They have the label sidecar.istio.io/inject: "false", because a sidecar would keep them from finishing.
  podLabels: {}
  podAnnotations: {}

# All pods meet the restricted Pod Security Standard, with a read-only root file system, and with 65532 as
# runAsUser, runAsGroup and fsGroup. Each key here replaces one of these defaults. If you change runAsUser
# after the installation, change fsGroup too, so that Kubernetes gives the new user access to the data.
podSecurityContext: {}
containerSecurityContext: {}
# true omits the three IDs, because OpenShift assigns its own.
openshift: false

# The members' service account, which needs no permissions. The default is the namespace's, or NAME with create.
serviceAccount:
  create: false
  name: ""
  annotations: {}

# Additions to the members' pods, such as an environment variable or a volume for the audit log.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Name resolution for all pods.
dnsConfig: {}
hostAliases: []

# Keeps node drains from evicting more than one member at a time.
podDisruptionBudget:
  enabled: true

# Admits only members to the peer port. clients and metrics list who may use the other ports, in the
# format of a NetworkPolicy's from. An empty list admits everyone.
networkPolicy:
  enabled: false
  clients: []
  metrics: []

# A ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
  # More fields for its endpoint, such as interval. Under TLS, set tlsConfig with ca and serverName.
  endpoint: {}
