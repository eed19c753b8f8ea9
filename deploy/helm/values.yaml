# helm install vault deploy/helm --namespace vault --create-namespace --set image.repository=registry.example/holdfast
# README.md in deploy/kubernetes tells what the namespace needs first.

image:
  repository: registry.example/holdfast
  tag: "" # the chart's version of the server
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Three or five: each on a machine of its own.
replicas: 3

# `RollingUpdate`: an upgrade restarts the pods, and is refused if that would lose the quorum. `OnDelete`: you delete the pods yourself.
updateStrategy: RollingUpdate

# Further stanzas of the configuration, such as the seal:
#   seal "awskms" { region = "eu-central-1" kms_key_id = "alias/vault" }
config: ""

# A new cluster initialises itself: an audit log, the auth method `kubernetes`, and the role `admin` for the service account
# RELEASE-admin. No root token stays. `initialize` stanzas in `config` run after these.
initialize:
  # `auto`: if `config` has a seal other than shamir, and the service account reviews tokens. `true` for a seal from the environment.
  # `false` if your own stanzas enable `auth/kubernetes`, or for `operator init`.
  enabled: auto

# After the loss of all volumes: the backup from which the empty pods restore the cluster, such as s3://BUCKET/PREFIX@latest, or a file
# in `volumeMounts`. Pods with data ignore it.
restore: ""

# A stopping server is not ready, but serves for this time, so that load balancers notice the stop. At most 600.
shutdownDelaySeconds: 10

# The console at /ui/.
ui: true

# tls.crt, tls.key and ca.crt. The certificate must have the bare name of the release: the pods verify each other by it.
tlsSecret: vault-tls

# For the seal's credentials, if the service account has none: a Secret whose keys become environment variables.
environmentSecret: ""

serviceAccount:
  annotations: {} # such as eks.amazonaws.com/role-arn
  reviewsTokens: true # for the auth method `kubernetes`

data: { size: 10Gi, storageClass: "" }
# The audit log. A cluster that initialises itself deletes the oldest entries when two thirds are full.
logs: { size: 10Gi, storageClass: "" }

# Without a request for memory, Kubernetes requests the limit. Only such a container never swaps, which would put keys on the disk.
resources:
  requests: { cpu: 500m }
  limits: { memory: 2Gi }

# The user and the group of all pods. `auto` leaves the choice to the cluster, as OpenShift demands.
uid: 100
gid: 1000

podLabels: {} # such as azure.workload.identity/use: "true"
# Further volumes of the servers, such as the settings of an HSM or the CA of a transit seal.
volumes: []
volumeMounts: []

nodeSelector: {}
tolerations: []
# `required`: two servers never share a machine, and wait if there are too few. `preferred`: they share one then, as in a test.
separateMachines: required
# Replaces the rule above.
affinity: {}

service:
  type: ClusterIP
  annotations: {}

# Who may reach the API: namespaces with these labels ({ vault-access: "true" } if there are none here), and the one that Prometheus
# runs in. Whom the servers may reach: a cloud's key management and object stores, the API server of Kubernetes, databases that they
# make accounts for. Add 8200 for a transit seal, 636 for LDAP, and the port of any other service. An empty list allows none of them.
networkPolicy:
  enabled: true
  clients: {}
  # CIDR blocks of the clients or load balancers outside the cluster.
  clientRanges: []
  monitoring: monitoring
  egressPorts: [443, 6443, 5432, 3306]
  # Ports 80 and 988 of the link-local services that give a pod its identity at AWS, Google or Azure. Only with `egressPorts`.
  cloudIdentity: true

# A checked snapshot by schedule. The job logs in with the role `chart-backup` of `auth/kubernetes`, which `initialize` creates. If the
# Secret exists, the job uses its key `token` instead: a token that may read sys/storage/raft/snapshot.
backup:
  enabled: true
  schedule: "0 */6 * * *"
  keepDays: 30
  tokenSecret: vault-backup
  size: 50Gi
  storageClass: ""

# Needs the Prometheus Operator, and for the dashboard Grafana's sidecar.
monitoring:
  scrape: false
  alerts: false
  dashboard: false
  # Labels by which Prometheus finds the monitor and the alerts. kube-prometheus-stack looks for the name of its own release,
  # unless its settings say otherwise: { release: kube-prometheus-stack }
  labels: {}
