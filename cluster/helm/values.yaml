# docs/operating/kubernetes.md shows how to install the chart, and docs/reference/configuration.md describes the keys of
# `config`, `access.oidc`, `limits`, `raft`, `backup`, `gateway.config` and `console.config`.

# Pod RELEASE-N is node N. After `ordo cluster init`, a change of this number does not change the membership.
replicas: 3

image:
  # Required: where you pushed the image.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of secrets.
  pullSecrets: []

clusterDomain: cluster.local

storage:
  # An upgrade alone cannot change it: see "Grow the volumes" in docs/operating/kubernetes.md.
  size: 20Gi
  # Default: the cluster's default class. Use block storage, not a network file system.
  className: ""

# A node refuses ingest at three quarters of the memory limit, or at 3 GiB if that is less (limits.memory_bytes).
resources:
  requests:
    cpu: "1"
    memory: 4Gi
  limits:
    memory: 4Gi

tls:
  # With false, all ports are plaintext, and access.mode must be "off".
  enabled: true
  # A secret with ca.crt, and node-N.crt and node-N.key for each node, as `ordo cert init` writes them.
  secretName: ordo-tls
  # Serial numbers of certificates that the client and peer ports refuse, as quoted hexadecimal strings.
  deniedSerials: []

access:
  mode: required
  adminCertificateName: admin
  # The table [access.oidc] of node.toml, with the same keys. For example:
  #   issuer: https://id.example.org/realms/hospital
  #   audience: ordo-console
  oidc: {}
  # A secret with ca.crt, if the provider's certificate is from a private CA.
  oidcCaSecret: ""
  # Or a secret with jwks.json, the provider's public keys, if the nodes cannot reach it.
  oidcJwksSecret: ""

# Tables of node.toml, with the same keys.
limits: {}
raft: {}
# For example:
#   to: s3://backups/ordo
#   recipients: [age1pq1...]    # from `ordo backup keygen`; or unencrypted: true
#   keep: 14
#   s3:
#     region: eu-central-1
backup: {}

# Any other setting of node.toml, except the node's id, directory, addresses, peers, certificate and key. It overrides the
# values above. For example:
#   storage: {erase_within_ms: 24h}
config: {}

backupSecrets:
  # Required with `backup`: a secret whose key `credentials` is a file with the lines AWS_ACCESS_KEY_ID=... and
  # AWS_SECRET_ACCESS_KEY=.... It is mounted, so the nodes take new credentials without a restart.
  credentialsFile: ""
  # Or a secret with those two keys, which become environment variables and are read only at a pod's start.
  credentials: ""
  # A secret with ca.crt, if the S3 server's certificate is from a private CA.
  ca: ""

# A pod for `kubectl exec deploy/RELEASE-cli -- ordo ...`.
cli:
  enabled: true
  # With TLS: a secret with ca.crt, and a client's certificate and key as tls.crt and tls.key.
  secretName: ordo-admin
  # Merged into requests of 10m and 32Mi, and a limit of 1Gi.
  resources: {}

# The HL7 gateway, as the deployment and the service RELEASE-gateway. Its metrics are on each pod's port 9120.
gateway:
  enabled: false
  # With 1, an upgrade stops the gateway before it starts the next, for receivers that cannot handle two.
  replicas: 2
  # With TLS: a secret with tls.crt and tls.key, for the listeners, the metrics, and as the gateway's identity.
  secretName: ordo-gateway
  # With TLS: a secret whose key `token` is the gateway's identity instead.
  tokenSecret: ""
  # Names of further secrets, for the files that `config` names. Each is mounted at /etc/ordo-secrets/NAME.
  extraSecrets: []
  # gateway.toml, with the same keys, except cluster, credentials, http, http_tls and state. With TLS, a listener's `tls`
  # defaults to the gateway's certificate and to the nodes' CA, /etc/ordo-tls/ca.crt. For example:
  #   listen:
  #     - {address: "0.0.0.0:2575", interface: RAD}
  #   send:
  #     - {address: "lab.example.org:2576", interface: RAD, tls: {ca: /etc/ordo-secrets/lab/ca.crt}}
  config: {}
  # It has the port of each listener. Also takes annotations, externalTrafficPolicy, loadBalancerClass, loadBalancerIP
  # and loadBalancerSourceRanges.
  service:
    type: ClusterIP
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
    limits:
      memory: 1Gi
  podAnnotations: {}

# The console and the HTTP API, as the deployment and the service RELEASE-console.
console:
  enabled: false
  # With TLS: a secret with tls.crt and tls.key, which browsers trust. "" serves plain HTTP to a proxy that ends TLS.
  secretName: ordo-console
  # As for the gateway.
  extraSecrets: []
  # web.toml, with the same keys, except cluster, credentials, listen and tls. allowed_hosts defaults to the service's
  # full name. Unless access.mode is "required", the login token is in the secret RELEASE-console-token. For example:
  #   public_url: https://ordo.example.org
  #   oidc:
  #     issuer: https://id.example.org/realms/hospital
  #     client_id: ordo-console
  #     client_secret_file: /etc/ordo-secrets/ordo-oidc/secret
  config: {}
  servicePort: 7480
  # As for the gateway.
  service:
    type: ClusterIP
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
    limits:
      memory: 1Gi
  podAnnotations: {}

# The pods run without nodes, so that `ordo restore` and `ordo cluster recover` can use their volumes.
maintenance: false

# Before an upgrade or a rollback changes anything, a job checks the configurations and secrets with the new image.
check:
  # Set false if the same upgrade creates secrets or volumes that the configurations need, or if the nodes accept the
  # certificate of restart.secretName only after the upgrade.
  enabled: true

# For the jobs that check and restart.
jobs:
  # Merged into requests of 10m and 32Mi, and a limit of 256Mi, for each container.
  resources: {}
  podAnnotations: {}

# After an upgrade or a rollback, a job restarts the pods one at a time, each only if `ordo cluster can-stop` succeeds.
restart:
  # With false, a pod keeps its image and settings until you delete it.
  enabled: true
  # With TLS: a secret like cli.secretName, which is the default. It needs the role viewer on all interfaces.
  secretName: ""
  # Time after which the job fails if it could restart no further pod.
  timeoutSeconds: 1800

# Time for which a restarted node must be ready before the next is restarted. A node is ready once it has caught up.
minReadySeconds: 30

antiAffinity:
  # With false, two nodes may share a machine if there is no other.
  required: true
  topologyKey: kubernetes.io/hostname

# For all objects. Neither these nor podLabels replace the chart's own labels.
commonLabels: {}

# For all pods.
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# These replace fields of the pods' and the containers' security contexts, and "" removes one. The chart sets runAsUser,
# runAsGroup and fsGroup to 10001. Choose them at the first install, because the data belongs to that user.
podSecurityContext: {}
securityContext: {}

# For the nodes' pods.
podAnnotations: {}
# A podAntiAffinity here replaces that of `antiAffinity`.
affinity: {}
topologySpreadConstraints: []
serviceAccountName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
