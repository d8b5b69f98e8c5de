// Package test checks the Helm chart without Kubernetes. It needs helm in PATH or $HELM.
package test

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/json"
	"sigs.k8s.io/yaml"
)

const (
	chart     = ".."
	namespace = "shops"

	// The fewest values for each role.
	hubValues  = "--set=image.repository=petiole-hub,hub.address=hub.example.com"
	edgeValues = "--set=image.repository=petiole-edge,role=edge"
)

// release holds the objects that the chart has rendered.
type release struct {
	text     string
	set      apps.StatefulSet
	config   core.ConfigMap
	budget   *policy.PodDisruptionBudget
	services []*core.Service
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// output returns what a command prints. Its error includes the standard error.
func output(name string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command(name, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", cmd, err, out, &stderr)
	}
	return string(out), nil
}

func helm(t *testing.T, args ...string) (string, error) {
	t.Helper()
	path, err := exec.LookPath(cmp.Or(os.Getenv("HELM"), "helm"))
	if err != nil {
		t.Skipf("install Helm, or set HELM: %v", err)
	}
	// A Helm from `go install` may assume an older Kubernetes.
	return output(path, append(args, "--namespace", namespace, "--kube-version", "1.26.0")...)
}

// render runs helm template. Like an API server, it refuses unknown and repeated fields.
func render(t *testing.T, name string, values ...string) *release {
	t.Helper()
	text, err := helm(t, append([]string{"template", name, chart}, values...)...)
	must(t, err)
	r := &release{text: text}
	for document := range strings.SplitSeq(text, "\n---\n") {
		data, err := yaml.YAMLToJSONStrict([]byte(document))
		must(t, err)
		var head meta.TypeMeta
		must(t, json.UnmarshalCaseSensitivePreserveInts(data, &head))
		var object any
		switch head.APIVersion + " " + head.Kind {
		case "apps/v1 StatefulSet":
			object = &r.set
		case "v1 ConfigMap":
			object = &r.config
		case "policy/v1 PodDisruptionBudget":
			object = &r.budget
		case "v1 Service":
			s := &core.Service{}
			object, r.services = s, append(r.services, s)
		default:
			t.Fatalf("unexpected object:\n%s", document)
		}
		unknown, err := json.UnmarshalStrict(data, object)
		if err != nil || len(unknown) > 0 {
			t.Fatalf("%v %v in\n%s", err, unknown, document)
		}
	}
	return r
}

func selects(selector, labels map[string]string) bool {
	for name, value := range selector {
		if labels[name] != value {
			return false
		}
	}
	return len(selector) > 0
}
