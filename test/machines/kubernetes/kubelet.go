//go:build linux

package main

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/nats-io/nats.go"

	"petiole/test/machines/guest"
	"petiole/test/machines/steps"
)

var kubeletCases = map[string]func(company, node) step{
	"life":    company.life,
	"upgrade": company.upgradeFormer,
}

func prepareKubelet(ctx context.Context, dir string) error {
	if _, err := guest.BuildImage(ctx, nodeRecipe); err != nil {
		return err
	}
	if err := writeSources(ctx, dir); err != nil {
		return err
	}
	return named("build the images", buildImages(dir))(ctx)
}

func runKubelet(ctx context.Context, sh shell, t tools, cases []string) error {
	image, err := guest.BuildImage(ctx, nodeRecipe) // cached by now
	if err != nil {
		return err
	}
	g, err := guest.New(guest.Config{Image: image, Dir: filepath.Join(sh.dir, "guest"), MemoryMB: 4096, SlowClock: true})
	if err != nil {
		return err
	}
	defer g.CutPower()
	n, plane := node{g}, &controlPlane{shell: sh}
	defer plane.stop()
	// The guest's clock falls behind, so a certificate from after its boot would not be valid yet.
	if err := named("boot", plane.start(guest.HostIP), n.Boot)(ctx); err != nil {
		return err
	}
	list := []step{named("start the kubelet", n.join(plane, t))}
	for _, name := range cases {
		c := newCompany(sh.using(t.helm4), name)
		list = append(list, named(name, kubeletCases[name](c, n), c.checkHealth(), c.uninstall()))
	}
	if err := steps.Do(ctx, list...); err != nil {
		return errors.Join(err, n.saveLogs(ctx, sh.dir))
	}
	return nil
}

func (c company) upgradeFormer(node) step {
	return steps.All(named("install the last release", c.install(former)), named("upgrade it", c.whileSelling(c.upgrade())))
}

func (c company) life(n node) step {
	hub := c.hub
	return steps.All(
		named("install", c.install(current)),
		named("delete pods", c.whileSelling(hub.run("kubectl delete pod hub-0 tcp-0"), c.awaitReady())),
		named("refuse wrong secrets", c.refuseWrongSecrets()),
		named("change passwords", c.changePasswords(n)),
		named("roll all pods", c.whileSelling(c.addUser())),
		named("replace a volume", c.whileSelling(hub.run("kubectl delete pvc/store-hub-1 pod/hub-1"), hub.awaitReady(3))),
		named("back up", hub.run("kubectl exec hub-0 -- petiole-hub storage backup - >hub-0.tar.zst; tar -tf hub-0.tar.zst")),
		named("kill all programs", c.whileSelling(c.killAll(n))),
	)
}

func (c company) refuseWrongSecrets() step {
	twin := newEdge(c.hub.shell, c.hub.namespace, "twin")
	logs := func(want string) step { return steps.Eventually(twin.prints("kubectl logs twin-0 -c join", want)) }
	return steps.All(
		c.hub.login("admin", "0123", nil), c.hub.login("admin", "", nats.ErrAuthorization),
		c.hub.login("", "", nats.ErrAuthorization), c.hub.login("app", "", nats.ErrAuthorization),
		c.quic.login("", "", nats.ErrAuthorization), c.quic.login("app", "", nats.ErrAuthorization),

		twin.run("kubectl create secret generic twin --from-file=token=quic.token"),
		twin.install(current), logs("cannot read /run/petiole/app"),
		twin.setSecret("app", ""), twin.deletePods(), logs("/run/petiole/app is empty"),
		twin.setSecret("app", "set"), twin.deletePods(), logs("works once"),
		twin.run("helm uninstall twin"),
	)
}

// changePasswords restarts no pod. The next roll needs the new password for routes at all nodes.
func (c company) changePasswords(n node) step {
	return steps.All(
		c.hub.setSecret("admin", "changed"), c.hub.setSecret("node", "changed"),
		c.hub.run("kubectl annotate pod hub-{0,1,2} secret=changed"), // the kubelet then updates the files at once
		steps.Eventually(n.run("[ $(grep -l changed /var/lib/kubelet/pods/*/volumes/*/secret/node | wc -l) = 3 ]")),
		c.hub.run("for pod in hub-{0,1,2}; do kubectl exec $pod -- petiole-hub reload; done"),
		c.hub.login("admin", "changed", nil), c.hub.login("admin", "0123", nats.ErrAuthorization),
	)
}

// addUser upgrades to the manual's example.
func (c company) addUser() step {
	return steps.All(
		c.hub.setSecret("till", "new"), c.quic.setSecret("till", "new"), c.tcp.setSecret("till", "new"),
		c.upgrade(manualValues),
		c.hub.login("till", "new", nil), c.quic.login("till", "new", nil),
	)
}

// killAll crashes all programs at once. Then an edge starts without its hub's majority and its
// token, and a lone node serves but does not become ready.
func (c company) killAll(n node) step {
	hub := c.hub
	health := "kubectl get --raw " + hub.path("pods", "hub-0:8222/proxy/healthz")
	return steps.All(
		n.run("kill -KILL $(pidof petiole-hub petiole-edge)"),
		hub.run("kubectl scale statefulset hub --replicas 1"),
		c.tcp.run(`kubectl patch secret tcp --patch '{"data": {"token": null}}'`), c.tcp.deletePods(), c.tcp.awaitReady(1),
		hub.deletePods(), steps.Eventually(hub.run(health+"?js-server-only=true")),
		hub.refuses(health, "ServiceUnavailable"), hub.awaitPods(1, 1, 0),
		hub.run("kubectl scale statefulset hub --replicas 3"), c.awaitReady(),
	)
}
