# Makes the guest a node. node.go sets the variables, and puts the files into /in.
modprobe -a overlay br_netfilter nf_conntrack
sysctl -qw net.ipv4.ip_forward=1
mkdir -p /etc/cni/net.d $(seq -f /volumes/%g "$VOLUMES")
for image in /in/images/*; do ctr --namespace k8s.io images import "$image"; done

cat >/etc/cni/net.d/pods.conf <<END
{"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
 "ipam": {"type": "host-local", "subnet": "$POD_NETWORK"}}
END

cat >/in/kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: /in/cert.pem}}
clusterDNS: [$HOST_IP]
clusterDomain: cluster.local
runtimeRequestTimeout: 10m
localStorageCapacityIsolation: false
END

# Rare statistics and garbage collections leave the emulated processor to the pods.
systemd-run --unit kubelet --property Restart=always --setenv GOGC=400 /in/kubelet --kubeconfig /in/config --config /in/kubelet.yaml \
	--node-ip "$NODE_IP" --housekeeping-interval 50s
systemd-run --unit kube-proxy /in/kube-proxy --kubeconfig /in/config
