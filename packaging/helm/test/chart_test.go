package test

import (
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
)

const allValues = "--values=testdata/all.yaml"

func TestObjects(t *testing.T) {
	for name, values := range map[string][]string{
		"hub":      {hubValues},
		"edge":     {edgeValues},
		"hub-all":  {hubValues, allValues, "--set=storage.class=fast,storage.size=1Ti"},
		"edge-all": {edgeValues, allValues},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := helm(t, append([]string{"lint", "--strict", chart}, values...)...)
			must(t, err)
			r, other := render(t, name, values...), render(t, "other", values...)
			pod := r.set.Spec.Template
			selectors := []map[string]string{r.set.Spec.Selector.MatchLabels}
			for _, s := range r.services {
				selectors = append(selectors, s.Spec.Selector)
			}
			if strings.HasPrefix(name, "hub") {
				selectors = append(selectors, r.budget.Spec.Selector.MatchLabels)
				if n := r.budget.Spec.MaxUnavailable.IntValue(); n != 1 {
					t.Errorf("%d nodes may be evicted at once", n)
				}
			} else if r.budget != nil {
				t.Error("a single edge has a disruption budget")
			}
			for _, s := range selectors {
				if !selects(s, pod.Labels) || selects(s, other.set.Spec.Template.Labels) {
					t.Errorf("%v does not select exactly this release's pods", s)
				}
			}
			for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
				s := c.SecurityContext
				if !*pod.Spec.SecurityContext.RunAsNonRoot || !*s.ReadOnlyRootFilesystem || *s.AllowPrivilegeEscalation || !slices.Contains(s.Capabilities.Drop, core.Capability("ALL")) {
					t.Errorf("container %s has privileges: %v", c.Name, s)
				}
			}
		})
	}
}

func TestUpgrade(t *testing.T) {
	first := render(t, "hub", hubValues)
	if render(t, "hub", hubValues, "--is-upgrade").text != first.text {
		t.Error("the same values give other objects")
	}
	was, is := first.set.Spec, render(t, "hub", hubValues, allValues).set.Spec
	if is.UpdateStrategy.RollingUpdate == nil {
		t.Error("without rollingUpdate, a deleted pod may return with the old values")
	}
	is.Template, is.Replicas = was.Template, was.Replicas
	if !reflect.DeepEqual(was, is) {
		t.Error("an upgrade changes immutable fields of the StatefulSet")
	}
}

func TestHubJoinsWithTheSecretsToken(t *testing.T) {
	for _, tc := range []struct{ values, set, want string }{
		{hubValues, "hub.join=true", "york/token"},
		{hubValues, "hub.join=true,secret=keys", "keys/token"},
		{hubValues, "secret=keys", ""},
		{edgeValues, "hub.join=true", ""},
	} {
		got := ""
		for _, v := range render(t, "york", tc.values, "--set="+tc.set).set.Spec.Template.Spec.Containers[0].Env {
			if v.Name == "PETIOLE_JOIN" {
				got = v.ValueFrom.SecretKeyRef.Name + "/" + v.ValueFrom.SecretKeyRef.Key
			}
		}
		if got != tc.want {
			t.Errorf("%s %s: the token comes from %q, want %q", tc.values, tc.set, got, tc.want)
		}
	}
}

func TestVersionOfImages(t *testing.T) {
	_, tag, _ := strings.Cut(render(t, "hub", hubValues).set.Spec.Template.Spec.Containers[0].Image, ":")
	file, err := os.ReadFile("../../Containerfile")
	must(t, err)
	if !strings.Contains(string(file), "VERSION="+tag+" ") {
		t.Errorf("the Containerfile does not build version %s", tag)
	}
}

func TestConfiguration(t *testing.T) {
	for set, want := range map[string]string{
		"hub.service.port=443":   `"hub.example.com:443"`,
		"hub.address=[fd00::1]":  `"[fd00::1]:7423"`,
		"hub.address=a.test:444": `"a.test:444"`,

		"hub.service.spec.type=NodePort,hub.service.nodePort=30423": `"hub.example.com:30423"`,
		"config.mqtt.authorization.token=$TOKEN,env[0].name=TOKEN":  `"token": $TOKEN`,

		"config.mqtt.account=$G":            `"account": "$G"`,
		"config.cluster.no_advertise=false": `"no_advertise": false`,
	} {
		if got := render(t, "hub", hubValues, "--set="+set).config.Data["hub.conf"]; !strings.Contains(got, want) {
			t.Errorf("%s: no %s in\n%s", set, want, got)
		}
	}
}

// YAML and empty lists need a file of values.
func TestMistakesInFiles(t *testing.T) {
	const users = "{users: [{user: u, password: p}]}"
	for config, want := range map[string]string{
		"authorization: {users: []}":           "users is empty",
		"link: {deny: [a, $hr]}":               `"$hr", but env lacks`,
		"accounts: {NO: " + users + "}":        "the account false",
		"accounts: {042: " + users + "}":       "the account 34",
		`accounts: {"042": ` + users + "}":     "",
		`link: {deny: ["$KV.hr.>"]}`:           "",
		"authorization: {users: [], token: t}": "",

		"authorization: {users: []}, accounts: {A: " + users + "}": "",
	} {
		file := t.TempDir() + "/values.yaml"
		must(t, os.WriteFile(file, []byte("config: {"+config+"}"), 0o600))
		_, err := helm(t, "template", "edge", chart, edgeValues, "--values="+file)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: want %q, got %v", config, want, err)
		}
	}
}

func TestMistakes(t *testing.T) {
	for set, want := range map[string]string{
		"image.repository=":                      "set image.repository",
		"hub.address=":                           "set hub.address",
		"hub.address=https://a.test":             "write HOST or HOST:PORT",
		"hub.service.spec.type=NodePort":         "set hub.service.nodePort",
		"hub.nodes=2":                            "nodes",
		"role=leaf":                              "role",
		"replicaCount=5":                         "replicaCount",
		"storage.size=10GB":                      "size",
		"config.jetstream=true":                  "would replace the chart's block",
		"config.jetstream.store_dir=/data":       "remove config.jetstream.store_dir",
		"config.mqtt.authorization.token=$TOKEN": "env lacks that variable",
		"hub.address=a.test:99999":               "1 to 65535",
		"hub.address=a.test:0":                   "1 to 65535",

		"hub.join=a-token":                       "join",
		"hub.join=true,config.gateway.port=7222": "cannot join",
		"hub.join=true,env[0].name=PETIOLE_JOIN": "remove that variable",

		"config.authorization.users[0].password=null":      `empty value ("password": null)`,
		"config.mqtt.authorization.token=12345":            `a boolean in "token"`,
		"config.authorization.users[0].password=true":      `a boolean in "password"`,
		"config.server_tags={a,7}":                         `a boolean in "server_tags"`,
		"config.sinks[0].postgres=postgres://u:$(PW)@db/x": "nothing expands",
		"config.mqtt.authorization.token=":                 `empty value ("token": "")`,

		"config.mqtt.authorization.token=${PW},env[0].name=PW": "nothing expands",
		"config.mqtt.authorization.token=$(PW),env[0].name=PW": "nothing expands",
		"config.mqtt.authorization.password=a-${PW:-b}":        "nothing expands",
	} {
		_, err := helm(t, "template", "hub", chart, hubValues, "--set="+set)
		if err == nil {
			t.Errorf("%s is accepted", set)
		} else if _, message, _ := strings.Cut(err.Error(), "\n"); !strings.Contains(message, want) {
			t.Errorf("%s: want %q, got %v", set, want, err)
		}
	}
}
