//go:build linux

package main

import (
	"context"
	_ "embed"
	"fmt"
	"path/filepath"
	"time"

	"petiole/test/faults/rig"
	"petiole/test/machines/guest"
	"petiole/test/machines/steps"
)

const (
	podNetwork = "10.88.0.0/16"
	volumes    = 16 // none is used twice
)

//go:embed node.sh
var nodeScript string

var nodeRecipe = guest.Recipe{
	Packages: []string{"containerd", "containernetworking-plugins", "iptables", "conntrack"},
	Setup: `cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
disable_apparmor = true
cni.bin_dir = "/usr/lib/cni"
END`,
}

// As in most clusters, DNS may give a pod's old address for 30 s.
const writeCorefile = `cat >Corefile <<END
. {
	kubernetes cluster.local {
		kubeconfig .kube/config rig
		ttl 30
	}
	cache 30
}
END`

const createVolumes = `for n in $(seq $VOLUMES); do cat <<END; done | kubectl create -f -
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$n}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /volumes/$n}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}
END`

// node is a guest with containerd, a kubelet and kube-proxy.
type node struct{ *guest.Guest }

func (n node) run(script string) step {
	return func(ctx context.Context) error {
		_, err := n.Run(ctx, script)
		return err
	}
}

func (n node) put(dir string, files ...string) step {
	return func(ctx context.Context) error { return n.Put(ctx, dir, files...) }
}

// join adds the node to a control plane. The rig's clients then reach Services through the node.
func (n node) join(plane *controlPlane, t tools) step {
	variables := fmt.Sprintf("HOST_IP=%s NODE_IP=%s POD_NETWORK=%s VOLUMES=%d\n", guest.HostIP, guest.IP, podNetwork, volumes)
	return steps.All(
		plane.daemon("kube-scheduler --kubeconfig .kube/config --leader-elect=false --secure-port 0"),
		plane.run(writeCorefile), plane.daemon("coredns"),
		plane.run(variables+createVolumes),
		plane.run("ip route add "+serviceNetwork+" via "+guest.IP),
		plane.run("ip route add "+podNetwork+" via "+guest.IP),
		n.put("/in", filepath.Join(plane.dir, ".kube/config"), filepath.Join(plane.dir, "cert.pem"), filepath.Join(plane.dir, "images"),
			filepath.Join(t.kubernetes, "kubelet"), filepath.Join(t.kubernetes, "kube-proxy")),
		n.run(variables+nodeScript),
		steps.Eventually(plane.run("kubectl wait --for condition=Ready node/guest")),
	)
}

// saveLogs writes the logs of the node and its pods to dir, even after the run's deadline.
func (n node) saveLogs(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Minute)
	defer cancel()
	logs, err := n.Run(ctx, "journalctl --lines 1000; find /var/log -path '*/pods/*.log' -exec tail -v -n 300 {} +")
	if err == nil {
		_, err = rig.WriteFile(dir, "node.log", logs)
	}
	return err
}
