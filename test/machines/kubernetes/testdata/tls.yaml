# TLS between the nodes, with a self-signed certificate.
config:
  cluster:
    tls: {cert_file: /tls/tls.crt, key_file: /tls/tls.key, ca_file: /tls/tls.crt}
volumes: [{name: tls, secret: {secretName: routes}}]
volumeMounts: [{name: tls, mountPath: /tls}]
