# docs/reference/kubernetes.md shows how to use these values.

# hub or edge
role: hub

image:
  # Required: where you have pushed this role's image from packaging/Containerfile.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Such as [{name: pull}].
  pullSecrets: []

# The Secret that you have created. The default is the release's name. A hub needs the keys app,
# admin and node, and an edge app and token. Each key is a file in /run/petiole.
secret: ""

hub:
  # Required: the host that edges dial. Add ":PORT" if that differs from the port below.
  # Edges keep it for good, so prefer a DNS name.
  address: ""
  nodes: 3
  # false lets nodes share a machine. The loss of that machine may then lose messages.
  separateMachines: true
  # true makes the hub a site: it joins the head office whose invitation is the Secret's key token.
  join: false
  # The Service for edges.
  service:
    port: 7423
    # false suits a load balancer that cannot mix UDP and TCP. Edges then use TCP.
    udp: true
    # Fixes the port on the machines, as the type NodePort needs.
    nodePort: 0
    annotations: {}
    # Fields of the Service, such as externalTrafficPolicy.
    spec:
      type: LoadBalancer

# The Service for clients.
service:
  # Further listeners that config turns on, such as {mqtt: 1883}.
  ports: {}
  annotations: {}
  spec:
    type: ClusterIP

# Each pod's volume. Kubernetes refuses a later change of these values: resize the claims instead.
storage:
  size: 10Gi
  # The default is the cluster's default class.
  class: ""

# Keys of docs/reference/configuration.md. Blocks merge with the chart's, and lists replace them.
# A value such as $NAME is read from env.
config: {}

clusterDomain: cluster.local

# These go into the pod as they are.
resources:
  requests:
    cpu: 100m
    memory: 256Mi
env: []
volumes: []
volumeMounts: []
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Otherwise each start opens the store's keys to the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
