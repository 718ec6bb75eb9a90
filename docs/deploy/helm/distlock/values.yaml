# The objects are named after the release, RELEASE-nameOverride, or fullnameOverride. Set one of
# these in a parent chart that uses the release's name itself. The name cannot change later.
nameOverride: ""
fullnameOverride: ""

# The image, and the names of the Secrets for pulling it. The default is ghcr.io/distlock/distlock
# at the chart's appVersion, or between releases the image that make image builds.
image: ""
imagePullSecrets: []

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
  issuer: https://kubernetes.default.svc.cluster.local
  audience: distlock

# More server flags, without their dashes, such as {max-ttl: 1h, metrics-groups: [nightly, reports/]}.
settings: {}

# Each member's volume. Kubernetes does not let you change these after the installation.
storage:
  size: 4Gi
  className: ""

# A CPU limit can pause the leader for long enough to cause an election.
resources:
  requests:
    cpu: 100m
    memory: 256Mi

# required puts each member on its own node. preferred also allows a one-node test cluster.
antiAffinity: required
nodeSelector: {}
tolerations: []
