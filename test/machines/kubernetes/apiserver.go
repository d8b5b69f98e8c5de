//go:build linux

package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"petiole/test/faults/rig"
	"petiole/test/machines/steps"
)

// helmCase tries the chart on a control plane without nodes, in a namespace of its own.
type helmCase struct {
	installer release // the hub, with the Helm that installs it
	hub, edge release // with the Helm that upgrades them
	// serverSide is true if Helm 4 does both. The server then merges the changes.
	serverSide bool
}

var helmCases = map[string]func(helmCase) step{
	"correction": helmCase.correctInstall,
	"edge":       helmCase.upgradeEdge,
	"nodes":      helmCase.changeNodes,
	"ports":      helmCase.changePorts,
	"scale":      helmCase.scaleByHand,
	"upgrade":    helmCase.upgradeFormer,
	"restricted": helmCase.refuseRoot,
	"values":     helmCase.changeValues,
}

func runAPIServer(ctx context.Context, sh shell, t tools, cases []string) error {
	plane := &controlPlane{shell: sh}
	defer plane.stop()
	if err := plane.start("127.0.0.1")(ctx); err != nil {
		return err
	}
	for _, helms := range []struct{ name, installs, upgrades string }{
		{"helm3", t.helm3, t.helm3},
		{"helm4", t.helm4, t.helm4},
		{"helm3-then-4", t.helm3, t.helm4},
	} {
		err := rig.Cases(helms.name, cases, func(name string) error {
			namespace := helms.name + "-" + name
			c := helmCase{
				installer:  newHub(sh.using(helms.installs), namespace),
				hub:        newHub(sh.using(helms.upgrades), namespace),
				edge:       newEdge(sh.using(helms.upgrades), namespace, "edge"),
				serverSide: helms.installs == t.helm4,
			}
			return steps.Do(ctx, sh.enterNamespace(namespace), helmCases[name](c))
		})
		if err != nil {
			return fmt.Errorf("%s: %w", helms.name, err)
		}
	}
	return nil
}

// markReady reports pods as ready, in place of a kubelet.
func (r release) markReady(ordinals ...int) step {
	const ready = `{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}`
	return func(ctx context.Context) error {
		for _, n := range ordinals {
			if err := request(ctx, http.MethodPatch, r.path("pods", r.pod(n))+"/status", ready, nil); err != nil {
				return err
			}
		}
		return nil
	}
}

// roll checks that the controller replaces n pods, each after the previous one has become ready.
func (r release) roll(n int) step {
	var list []step
	for updated := 1; updated <= n; updated++ {
		list = append(list, r.awaitPods(n, updated, n-1), r.markReady(n-updated))
	}
	return steps.All(append(list, r.awaitPods(n, n, n))...)
}

func (c helmCase) installHub(from source) step {
	return steps.All(c.installer.install(from), c.hub.awaitPods(3, 3, 0), c.hub.markReady(0, 1, 2), c.hub.awaitPods(3, 3, 3))
}

// refuseRoot shows that the namespaces enforce the standard. So all other cases' pods meet it.
func (c helmCase) refuseRoot() step {
	return steps.All(
		c.installer.install(current, "--set podSecurityContext.runAsNonRoot=false"),
		steps.Eventually(c.hub.prints("kubectl get events", `violates PodSecurity "restricted`)),
		c.hub.upgrade(), c.hub.awaitPods(3, 3, 0),
	)
}

func (c helmCase) changeValues() step {
	hub := c.hub
	return steps.All(
		c.installHub(current),
		hub.upgrade(), hub.awaitPods(3, 3, 3), // the same values restart no pod
		hub.upgrade(manualValues), hub.roll(3),
		hub.upgrade("--set image.tag=later"), hub.roll(3),
		hub.upgrade(tlsValues, "--set config.https_port=8443"), hub.roll(3),
		hub.rollBack(), hub.roll(3),
		hub.refuses(hub.helm("upgrade", current, "--set storage.size=20Gi"), "Forbidden"),
	)
}

func (c helmCase) upgradeFormer() step {
	hub := c.hub
	return steps.All(c.installHub(former), hub.upgrade(), hub.roll(3), hub.rollBack(), hub.roll(3))
}

func (c helmCase) upgradeEdge() step {
	edge, installer := c.edge, newEdge(c.installer.shell, c.edge.namespace, c.edge.name)
	return steps.All(
		installer.install(former), edge.roll(1),
		edge.upgrade(), edge.roll(1),
		edge.run("helm uninstall edge --cascade foreground --wait"),
		installer.install(current), edge.roll(1),
		edge.upgrade(manualValues), edge.roll(1),
	)
}

func (c helmCase) changeNodes() step {
	hub := c.hub
	return steps.All(
		hub.run("kubectl create secret generic hub"),
		c.installHub(current),
		// The old nodes restart with the new routes when the new node is ready.
		hub.upgrade("--set hub.nodes=4"), hub.roll(4),
		hub.upgrade("--set hub.nodes=3"), hub.roll(3),
		hub.run("kubectl delete pvc store-hub-3"),
		hub.run("helm uninstall hub --cascade foreground --wait"),
		hub.run("kubectl get secret/hub pvc/store-hub-{0,1,2}"),
	)
}

// scaleByHand changes the number of nodes after kubectl has done so. A stop of all pods, as for a
// restore, leaves no conflict.
func (c helmCase) scaleByHand() step {
	const scale = "kubectl scale statefulset hub --replicas "
	hub, shrink := c.hub, c.hub.upgrade()
	if c.serverSide {
		shrink = steps.All(hub.refuses(hub.helm("upgrade", current), "conflict"), hub.upgrade("--force-conflicts"))
	}
	return steps.All(
		c.installer.install(current),
		hub.run(scale+"0"), hub.run(scale+"3"), hub.upgrade("--set hub.nodes=4"),
		hub.run(scale+"5"), shrink,
	)
}

// correctInstall corrects an installation whose pods never became ready. No pod may return with the mistake.
func (c helmCase) correctInstall() step {
	hub := c.hub
	return steps.All(
		c.installer.install(current, "--set image.tag=typo"), hub.awaitPods(3, 3, 0),
		hub.upgrade(), hub.awaitPods(3, 1, 0),
		hub.deletePods(), hub.awaitPods(3, 3, 0),
	)
}

// changePorts changes the Service for edges, whose ports for TCP and UDP share a number.
func (c helmCase) changePorts() step {
	hub, change, beforeRollback := c.hub, c.upgradeWithRemedy, c.hub.run("kubectl delete service hub-edges")
	if c.serverSide {
		change, beforeRollback = hub.upgrade, steps.All()
	}
	return steps.All(
		c.installer.install(current),
		change("--set hub.service.udp=false"),
		hub.upgrade("--set hub.service.udp=false,hub.service.port=444"), // any Helm can move a single port
		change("--set hub.service.port=444"),
		change("--set hub.service.port=443"),
		beforeRollback, hub.rollBack(),
		// Kubernetes picks the lowest node ports last, so these are free.
		change("--set hub.service.port=444,hub.service.nodePort=30023"),
		change("--set hub.service.port=444,hub.service.nodePort=30024"),
		hub.upgrade("--set hub.service.port=444,hub.service.nodePort=30024,hub.service.spec.type=NodePort"),
		hub.upgrade("--set hub.service.port=444"),
		hub.run("helm uninstall hub"),
	)
}

// upgradeWithRemedy expects the chart to refuse an upgrade and change nothing. It runs the command
// that the refusal names, and repeats the upgrade.
func (c helmCase) upgradeWithRemedy(flags ...string) step {
	return func(ctx context.Context) error {
		refusal, err := c.hub.output(ctx, "! "+c.hub.helm("upgrade", current, flags...)+" 2>&1")
		if err != nil {
			return err
		}
		_, rest, _ := strings.Cut(refusal, "ports that share a number: run `")
		remedy, _, ok := strings.Cut(rest, "`")
		if !ok {
			return fmt.Errorf("the refusal of %v names no remedy: %s", flags, refusal)
		}
		return steps.Do(ctx, c.hub.checkObjects, c.hub.run(remedy), c.hub.upgrade(flags...))
	}
}
