# docs/helm.md in Raft-KV's repository explains these values and the procedures.

# Has no effect in this chart. A parent chart can use it as `condition: raft-kv.enabled`.
enabled: true

image:
  # Required, because no image is published. Build one from packaging/container/Dockerfile.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets for the registry.
  pullSecrets: []

# Number of members. Three tolerate the loss of one, and five the loss of two.
replicas: 3
# An upgrade lowers `replicas` only to this number. Each member also needs `raft-kv member remove`.
confirmScaleDownTo: 0
# The upgrade to this revision of the release may cause an outage. Others are refused if they could.
skipQuorumCheckInRevision: 0
# If false, members only ever join an existing cluster. Tools that render the chart without access
# to the Kubernetes API must set it to false after the first install.
allowFounding: true

# A memory limit of 1Gi holds about 430 MiB of keys and of values below 512 bytes, with their history.
# Longer values stay on the volume, and the whole store may take a third of `storage.size`.
resources:
  requests:
    cpu: 250m
    memory: 1Gi
  limits:
    memory: 1Gi

# Kubernetes does not allow changing these after the install.
storage:
  size: 8Gi
  # Defaults to the cluster's default StorageClass.
  className: ""

# closed: Clients need a login, and peers need a certificate. Unless `auth` and `tls.peer` name your
#         own Secrets, `helm install` generates NAME-root and NAME-peer, and never changes them.
# open:   Only the Secrets that you name protect the cluster. Without any, every pod can read and
#         change all data.
# If empty, a new release is closed, and an installed one stays as it is. Tools that render the chart
# without access to the Kubernetes API must set it, or name both Secrets.
access: ""

# Each Secret has the keys tls.crt, tls.key and ca.crt.
tls:
  client:
    # If empty, clients connect without TLS.
    secretName: ""
    # Requires client certificates that ca.crt verifies, and uses their common names as user names.
    requireCertificate: true
  peer:
    # Replaces the generated Secret NAME-peer.
    secretName: ""

auth:
  # Replaces the generated Secret NAME-root. Its key `password` enables authentication in a new or
  # restored cluster, as the password of root. Data that has authentication keeps its passwords, so
  # the restore of a closed release needs this value.
  rootSecretName: ""

backup:
  # s3://bucket/prefix?region=..., or file:///backup/NAME with `claimName`. Empty turns backup off.
  url: ""
  interval: 1s
  retention: 7d
  # Minimum number of bases that the retention leaves.
  keep: 1
  # Secret whose key `backup.key` is a file from `raft-kv backup keygen`. It encrypts the archive.
  keySecretName: ""
  # Allows an archive without that key. A new archive needs one of the two.
  unencrypted: false
  # Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Without it, members use the
  # role of their service account or node.
  secretName: ""
  # Existing ReadWriteMany PersistentVolumeClaim, which is mounted at /backup.
  claimName: ""

# Makes `helm install` restore backup.url, or a snapshot, instead of founding an empty cluster.
restore:
  enabled: false
  # Folder of the archive; required if it has several.
  history: ""
  # A time in RFC 3339, or a revision. With neither, the newest state is restored.
  toTime: ""
  toRevision: ""
  # Existing PersistentVolumeClaim, and the path in it of a snapshot of etcd or Raft-KV.
  snapshotClaimName: ""
  snapshotPath: ""
  # Raises the revision by this much, instead of to a value from the clock. 0 keeps the revision and
  # the history, for a planned move whose snapshot has all writes.
  bumpRevision: ""

# Objects for the Prometheus Operator, whose custom resources must be installed.
monitoring:
  # Scrapes each member on port 2381, as the job NAMESPACE/NAME.
  podMonitor: false
  # The alerts of monitoring/alerts.yaml, for that job.
  prometheusRule: false
  # Labels by which your Prometheus selects both objects, such as `release: kube-prometheus-stack`.
  labels: {}

# `required` allows one member per node. `preferred` lets members share a node, and fail together.
antiAffinity: required
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
# Existing ServiceAccount, for example one with a role for S3.
serviceAccountName: ""
podAnnotations: {}
# Further labels of the members' and the Jobs' pods.
podLabels: {}
clusterDomain: cluster.local

# Time that a member may take to load or repair its data before it is restarted.
startupTimeoutSeconds: 1800
# Time between the restart of one member and the stop of the next, in rolling updates and drains. It
# must exceed the time for which cluster DNS caches a pod's old address, commonly up to 30 s.
minReadySeconds: 35
# Time that a terminating pod still serves, while Services stop sending it connections. It needs
# Kubernetes 1.30. A pod serves for at least minReadySeconds, because drains do not wait by themselves.
preStopSeconds: 5

# Further server flags, each as --flag=value, such as --auto-compaction-retention=1h.
extraArgs: []
# Further environment variables, such as AWS_REGION. Set server flags in `extraArgs`.
extraEnv: []
# Further volumes of the members and the restore Job, such as JWT keys or the CA of an S3 server.
extraVolumes: []
extraVolumeMounts: []

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
