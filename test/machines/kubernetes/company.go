//go:build linux

package main

import (
	"context"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/machines/steps"
)

// password has the characters that the configuration language would interpret.
const password = `7k "a" 'b' #$c\,`

// company is a hub of three nodes and two edges on a real node. Each of the three has a till.
type company struct {
	hub       release
	quic, tcp release // each edge may use only that transport
	tills     []*till // the hub's first
}

func newCompany(sh shell, namespace string) company {
	sh = sh.with("PASSWORD", password)
	c := company{hub: newHub(sh, namespace), quic: newEdge(sh, namespace, "quic"), tcp: newEdge(sh, namespace, "tcp")}
	c.hub.required += " --set hub.separateMachines=false"
	c.quic.required += " --set config.link.carrier=quic"
	c.tcp.required += " --set config.link.carrier=tcp"
	c.tills = []*till{newTill(c.hub), newTill(c.quic), newTill(c.tcp)}
	return c
}

func (c company) install(from source) step {
	own := c.tills[0]
	return steps.All(
		c.hub.enterNamespace(c.hub.namespace),
		// A password from a file often ends with a newline.
		c.hub.run(`kubectl create secret generic hub --from-literal=app="$PASSWORD"$'\n' --from-literal=admin=0123 --from-literal=node="$PASSWORD"`),
		c.hub.install(from), c.hub.awaitReady(3),
		c.hub.asClient(func(ctx context.Context, nc *nats.Conn) error {
			js, err := jetstream.New(nc)
			if err == nil {
				_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: own.stream, Subjects: []string{own.asker.Prefix + ">"}, Replicas: 3})
			}
			return err
		}),
		installEdge(c.tills[1], from), installEdge(c.tills[2], from),
		c.whileSelling(),
	)
}

// installEdge invites and installs a till's edge.
func installEdge(t *till, from source) step {
	edge := t.at
	return steps.All(
		edge.with("EDGE", edge.name).with("STREAM", t.stream).run(`
kubectl exec hub-0 -- petiole-hub invite $EDGE --export "pos.>=$STREAM" >$EDGE.token
kubectl create secret generic $EDGE --from-file=token=$EDGE.token --from-literal=app="$PASSWORD"`),
		edge.install(from), edge.awaitReady(1),
	)
}

// upgrade rolls the hub, and then the edges.
func (c company) upgrade(flags ...string) step {
	return steps.All(
		steps.Eventually(c.hub.run("kubectl exec hub-0 -- petiole-hub status --check")),
		c.hub.upgrade(flags...), c.hub.awaitReady(3),
		c.quic.upgrade(flags...), c.tcp.upgrade(flags...), c.awaitReady(),
	)
}

func (c company) awaitReady() step {
	return steps.All(c.hub.awaitReady(3), c.quic.awaitReady(1), c.tcp.awaitReady(1))
}

// checkHealth asks each program for its status, and the hub to compare its replicas.
func (c company) checkHealth() step {
	return steps.All(
		steps.Eventually(c.hub.run("kubectl exec hub-0 -- petiole-hub verify")),
		steps.Eventually(c.hub.run("for pod in hub-{0,1,2}; do kubectl exec $pod -- petiole-hub status --check; done")),
		steps.Eventually(c.hub.run("for pod in {quic,tcp}-0; do kubectl exec $pod -- petiole-edge status --check; done")),
	)
}

// uninstall polls, because Helm 4's watcher sometimes gives up at once on an object that is still terminating.
func (c company) uninstall() step {
	return c.hub.run("helm uninstall quic tcp hub --cascade foreground --wait=legacy --timeout " + steps.Patience.String())
}

// awaitReady waits until n pods are ready with the latest values. It asks for the pods as well,
// because the controller's counts may still include a deleted one.
func (r release) awaitReady(n int) step {
	var roll []step // each pod has a time limit of its own
	for done := range n {
		roll = append(roll, r.awaitCounts("a further updated pod", func(got podCounts) bool { return got.UpdatedReplicas > done }))
	}
	wait := fmt.Sprintf("kubectl wait --for condition=Ready pod/%s-{0..%d}", r.name, n-1)
	return steps.All(steps.All(roll...), r.awaitPods(n, n, n), steps.Eventually(r.run(wait)))
}

func (r release) setSecret(key, value string) step {
	return r.run(fmt.Sprintf(`kubectl patch secret %s --patch '{"stringData": {%q: %q}}'`, r.name, key, value))
}
