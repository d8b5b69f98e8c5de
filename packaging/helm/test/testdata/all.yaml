# Every value that an upgrade may change.
image: {tag: "1.10", pullPolicy: Always, pullSecrets: [{name: pull}]}
secret: "007"
hub:
  nodes: 5
  join: true
  separateMachines: false
  service:
    port: 443
    udp: false
    nodePort: 30423
    annotations: {example.com/public: "true"}
    spec: {type: NodePort, externalTrafficPolicy: Local}
service:
  ports: {mqtt: 1883}
  annotations: {example.com/public: "false"}
  spec: {type: LoadBalancer}
config:
  https_port: 8443
  tls: {cert_file: /tls/tls.crt, key_file: /tls/tls.key}
  mqtt: {port: 1883}
clusterDomain: example.internal
resources: {limits: {memory: 2Gi}}
env: [{name: TZ, value: Europe/Berlin}]
volumes: [{name: tls, secret: {secretName: tls}}]
volumeMounts: [{name: tls, mountPath: /tls}]
podAnnotations: {example.com/scrape: "true"}
podLabels: {team: shops, app.kubernetes.io/name: other}
nodeSelector: {disk: ssd}
tolerations: [{key: storage, operator: Exists}]
priorityClassName: high
podSecurityContext: {runAsUser: 1000660000, fsGroup: 1000660000}
