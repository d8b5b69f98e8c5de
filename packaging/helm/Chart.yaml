apiVersion: v2
name: petiole
description: A Petiole hub of three nodes, or an edge that joins a hub
type: application
version: 0.10.0
appVersion: "0.10.0"
# The Service for edges has UDP and TCP on one load balancer.
kubeVersion: ">=1.26.0-0"
