image:
  # No image is published: build deploy/container/Containerfile, and push it to your registry.
  repository: lakeport
  # Default: the chart's appVersion.
  tag: ""
  pullSecrets: []

# A Secret with the keys rootUser, rootPassword and joinSecret. Required.
existingSecret: ""

# Nodes, without zones. Drain a node before you lower a number.
replicas: 4
# One StatefulSet for each, such as [{name: rack-a, replicas: 2}, …]. A name is a value of the label zoneLabel.
zones: []
zoneLabel: topology.kubernetes.io/zone
# Turn it off only for a trial: Lakeport takes nodes to fail independently.
onePodPerMachine: true

# Kubernetes does not allow changing these later. An empty storageClass is the cluster's default.
drives: {count: 4, size: 1Ti, storageClass: ""}
# Holds the node's state and master keys.
state:
  size: 1Gi
  # Empty: the class that an installed release has, or else that of the drives.
  storageClass: ""
  # Makes an empty storageClass the cluster's default instead.
  useDefaultStorageClass: false

tls:
  # A Secret of the type kubernetes.io/tls. Empty: plain HTTP.
  existingSecret: ""

# For the APIs. The console has a ClusterIP service of its own.
service: {type: ClusterIP, port: 9000, annotations: {}}
clusterDomain: cluster.local

# Publishes S3, STS, the catalog and the admin API, so keep it internal. Partners get `public`.
ingress:
  enabled: false
  className: ""
  # The name of the APIs. Required.
  host: ""
  # Another name, for the console. Empty: the console is not published.
  consoleHost: ""
  # A Secret of the type kubernetes.io/tls, for both names.
  tlsSecret: ""
  annotations: {}

# The public listener, which serves only recipients of shares, and the service RELEASE-public for it.
public:
  enabled: false
  # A Secret of the type kubernetes.io/tls for this listener. Empty: as tls.existingSecret.
  # With neither, it serves only the proxies of LAKEPORT_TRUSTED_PROXIES, which extraEnv must then set.
  tlsSecret: ""
  service: {type: ClusterIP, port: 443, annotations: {}}
  # With a host, an Ingress publishes this listener alone.
  ingress: {host: "", className: "", tlsSecret: "", annotations: {}}

serviceMonitor:
  enabled: false
  # A Secret whose key `token` is ACCESS_KEY:SECRET_KEY of a user with admin:Prometheus.
  existingSecret: ""
  labels: {}
  # With TLS: the CA, and a serverName of the certificate.
  tlsConfig: {}

# Caches and buffers are sized from the memory limit.
resources:
  requests: {cpu: "2", memory: 16Gi}
  limits: {memory: 16Gi}
# The default profile blocks io_uring; see docs/errors/E-DRIVE-001.md.
seccompProfile: {type: RuntimeDefault}
nodeSelector: {}
tolerations: []
# Further variables, as in a container's `env`.
extraEnv: []
