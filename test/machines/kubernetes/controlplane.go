//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"

	"petiole/test/faults/rig"
	"petiole/test/machines/steps"
)

// The rig has a network namespace of its own, so all addresses are fixed.
const (
	serviceNetwork = "10.96.0.0/16"
	apiProxy       = "http://127.0.0.1:8001" // kubectl proxy
)

// One certificate identifies all servers, and all clients as administrators.
const writeCredentials = `
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem \
	-subj /O=system:masters/CN=rig -addext subjectAltName=IP:$ADDRESS
kubectl config set-cluster rig --server https://$ADDRESS:6443 --certificate-authority cert.pem --embed-certs
kubectl config set-credentials rig --client-certificate cert.pem --client-key key.pem --embed-certs
kubectl config set-context rig --cluster rig --user rig
kubectl config use-context rig`

// controlPlane is the part of Kubernetes that runs outside the guest.
type controlPlane struct {
	shell
	processes []*rig.Process
}

// start starts etcd, the API server and the controllers. Call stop even after an error.
func (c *controlPlane) start(address string) step {
	return steps.All(
		c.with("ADDRESS", address).run(writeCredentials),
		c.daemon("etcd --data-dir etcd --unsafe-no-fsync"),
		c.daemon("kube-apiserver --etcd-servers http://127.0.0.1:2379 --endpoint-reconciler-type none",
			"--bind-address", address, "--advertise-address", address, "--service-cluster-ip-range", serviceNetwork,
			"--tls-cert-file cert.pem --tls-private-key-file key.pem --client-ca-file cert.pem --authorization-mode RBAC",
			"--service-account-key-file cert.pem --service-account-signing-key-file key.pem --service-account-issuer rig",
			"--kubelet-client-certificate cert.pem --kubelet-client-key key.pem --kubelet-preferred-address-types InternalIP"),
		c.daemon("kubectl proxy"),
		steps.Eventually(func(ctx context.Context) error { return request(ctx, http.MethodGet, "/readyz", "", nil) }),
		c.daemon("kube-controller-manager --kubeconfig .kube/config --leader-elect=false --secure-port 0",
			"--node-monitor-grace-period", steps.Patience.String()),
	)
}

// daemon starts a program that runs until stop.
func (c *controlPlane) daemon(words ...string) step {
	line := strings.Join(words, " ")
	name, _, _ := strings.Cut(line, " ")
	return func(ctx context.Context) error {
		p, err := rig.StartCmd(name, filepath.Join(c.dir, name+".log"), c.command(context.WithoutCancel(ctx), "exec "+line))
		if err == nil {
			c.processes = append(c.processes, p)
		}
		return err
	}
}

func (c *controlPlane) stop() {
	for _, p := range c.processes {
		p.Kill()
	}
}

// request calls the API server, and decodes the response unless result is nil. It suits polling,
// for which kubectl starts too slowly.
func request(ctx context.Context, method, path, patch string, result any) error {
	req, err := http.NewRequestWithContext(ctx, method, apiProxy+path, strings.NewReader(patch))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/merge-patch+json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, body)
	}
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal(body, result)
}
