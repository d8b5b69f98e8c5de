//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"petiole/test/machines/steps"
)

// enterNamespace creates a namespace that enforces the strictest Pod Security Standard. All later
// commands use it.
func (s shell) enterNamespace(name string) step {
	return s.with("NAME", name).run(`
kubectl create namespace $NAME
kubectl label namespace $NAME pod-security.kubernetes.io/enforce=restricted
kubectl config set-context --current --namespace $NAME`)
}

// release is an installation of the chart.
type release struct {
	shell
	namespace, name string
	required        string // the flags that every installation and upgrade repeats
}

func newHub(s shell, namespace string) release {
	return release{s, namespace, "hub", "--set image.repository=localhost/petiole-hub,hub.address=hub-edges." + namespace + ".svc.cluster.local"}
}

func newEdge(s shell, namespace, name string) release {
	return release{s, namespace, name, "--set image.repository=localhost/petiole-edge,role=edge"}
}

func (r release) helm(verb string, from source, flags ...string) string {
	return fmt.Sprintf("helm %s %s %s/packaging/helm %s %s", verb, r.name, from, r.required, strings.Join(flags, " "))
}

func (r release) install(from source, flags ...string) step {
	return r.run(r.helm("install", from, flags...))
}

func (r release) upgrade(flags ...string) step {
	return steps.All(r.run(r.helm("upgrade", current, flags...)), r.checkObjects)
}

func (r release) rollBack() step { return steps.All(r.run("helm rollback "+r.name), r.checkObjects) }

func (r release) deletePods() step {
	return r.run("kubectl delete pods -l app.kubernetes.io/instance=" + r.name)
}

// checkObjects compares the server's objects with the rendered ones. Helm reports success even if
// its patch has had another effect.
func (r release) checkObjects(ctx context.Context) error {
	out, err := r.output(ctx, "helm get manifest "+r.name+` >manifest.yaml
kubectl get -f manifest.yaml -o json
kubectl create -f manifest.yaml -o json --dry-run=client --validate=false`)
	if err != nil {
		return err
	}
	documents := json.NewDecoder(strings.NewReader(out))
	var stored struct{ Items []map[string]any }
	if err := documents.Decode(&stored); err != nil {
		return err
	}
	for _, got := range stored.Items {
		var want any
		if err := documents.Decode(&want); err != nil {
			return err
		}
		if err := includes(fmt.Sprint(got["kind"]), got, want); err != nil {
			return err
		}
	}
	return nil
}

// includes compares two JSON values. got may have further fields, because the server adds defaults.
func includes(path string, got, want any) error {
	switch want := want.(type) {
	case map[string]any:
		fields, _ := got.(map[string]any)
		for name := range want {
			if err := includes(path+"."+name, fields[name], want[name]); err != nil {
				return err
			}
		}
		return nil
	case []any:
		items, _ := got.([]any)
		if len(items) != len(want) {
			break
		}
		for i := range want {
			if err := includes(fmt.Sprintf("%s[%d]", path, i), items[i], want[i]); err != nil {
				return err
			}
		}
		return nil
	default:
		if got == want {
			return nil
		}
	}
	return fmt.Errorf("%s is %v, but the chart has %v", path, got, want)
}

// podCounts counts the pods of a StatefulSet. An updated pod has the latest values.
type podCounts struct {
	Replicas, UpdatedReplicas, ReadyReplicas int
}

// awaitPods waits until the controller has seen the last change, and reports these counts.
func (r release) awaitPods(all, updated, ready int) step {
	want := podCounts{all, updated, ready}
	return r.awaitCounts(fmt.Sprintf("%+v", want), func(got podCounts) bool { return got == want })
}

func (r release) awaitCounts(want string, ok func(podCounts) bool) step {
	return steps.Eventually(func(ctx context.Context) error {
		var set struct {
			Metadata struct{ Generation int }
			Status   struct {
				ObservedGeneration int
				podCounts
			}
		}
		if err := request(ctx, http.MethodGet, "/apis/apps/v1/namespaces/"+r.namespace+"/statefulsets/"+r.name, "", &set); err != nil {
			return err
		}
		if set.Status.ObservedGeneration != set.Metadata.Generation || !ok(set.Status.podCounts) {
			return fmt.Errorf("StatefulSet %s has %+v, want %s", r.name, set, want)
		}
		return nil
	})
}

// path returns the API's path of an object in the release's namespace.
func (r release) path(resource, name string) string {
	return "/api/v1/namespaces/" + r.namespace + "/" + resource + "/" + name
}

func (r release) pod(ordinal int) string { return fmt.Sprintf("%s-%d", r.name, ordinal) }
