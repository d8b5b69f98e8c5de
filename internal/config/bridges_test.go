package config

import (
	"slices"
	"strings"
	"testing"
)

const bridgeSecret = "s3cret"

func loadBridges(t *testing.T, bridges, more string) (*Config, error) {
	return Load(fileWith(t, "mqtt { port: 1883, bridges: ["+bridges+"] }\n"+more), Hub)
}

func TestBridgeMistakes(t *testing.T) {
	const (
		to      = `url: "mqtts://b", `
		users   = "authorization { users: [{ user: u, password: p }] }"
		regions = `cluster { name: east, host: localhost }, server_name: a, gateway { name: east, host: localhost }`
	)
	for _, c := range []struct{ bridges, more, want string }{
		{`{ out: a }`, "", "url is missing"},
		{`{ url: "mqtts://b" }`, "", "carries nothing"},
		{`{ url: "ws://b", out: a }`, "", "mqtts://host:port"},
		{`{ url: "mqtts://u:s3cret@b", out: a }`, "", "has a login"},
		{`{ url: "mqtts://u:s3cret/x@b", out: a }`, "", "has a login"},
		{`{ url: "mqtts://b?password=s3cret", out: a }`, "", "bad value"},
		{`"mqtts://u:s3cret@b"`, "", "a block"},
		{`{ ` + to + `out: a, password: s3cret }`, "", "password without user"},
		{`{ ` + to + `out: a, user: u, password: [s3cret] }`, "", "bad value"},
		{`{ url: "mqtt://b", out: a, alpn: x }`, "", "need a URL that begins with mqtts://"},
		{`{ ` + to + `out: "a/#/b" }`, "", "an MQTT filter"},
		{`{ ` + to + `in: "orders.*.cmd.>" }`, "", "the wildcards of a subject"},
		{`{ ` + to + `out: "*/pos/#" }`, "", "the wildcards of a subject"},
		{`{ ` + to + `out: "{name}/pos/#" }`, "", "fills in {name}"},
		{`{ ` + to + `out: a, client_id: "shop-{name}" }`, "", "fills in {name}"},
		{`{ ` + to + `in: ["orders/+/cmd/press/#", "orders/leeds/cmd/#"] }`, "", "two filters of `in` overlap"},
		{`{ ` + to + `out: { topic: a, feilds: [b] } }`, "", "feilds"},
		{`{ ` + to + `out: a, fields: [b] }`, "", "fields"},
		{`{ ` + to + `out: { fields: [b] } }`, "", "needs one `topic`"},
		{`{ ` + to + `out: { topic: a, fields: [] } }`, "", "`fields` is empty"},
		{`{ ` + to + `out: { topic: a, fields: ["items.*"] } }`, "", "JSON fields"},
		{`{ ` + to + `out: { topic: "a/+", to: "b/{3}" } }`, "", "has level 3"},
		{`{ ` + to + `out: [{ topic: "+/pos/#", fields: [b] }, "york/#"] }`, "", "overlaps another"},
		{`{ ` + to + `out: [{ topic: a, fields: [b] }, a] }`, "", "overlaps another"},
		{`{ ` + to + `out: { topic: "a/+", to: "b/{2}" }, in: "b/x" }`, "", "could circle"},
		{`{ ` + to + `out: a, window: 0 }`, "", "1 to 1024"},
		{`{ ` + to + `out: a, name: "a b" }`, "", "cannot be the name"},
		{`{ ` + to + `out: a }, { url: "mqtts://c", out: a }`, "", "two bridges have the name"},
		{`{ ` + to + `out: a }, { url: "mqtts://B:8883", name: x, out: b }`, "", "another `client_id`"},
		{`{ ` + to + `out: a }`, users, "`as` is missing"},
		{`{ ` + to + `out: a, as: v }`, users, `there is no user "v"`},
		{`{ ` + to + `out: "a/#", in: a }`, "", "could circle"},
		{`{ ` + to + `out: "+/pos/#", in: "york/#" }`, "", "could circle"},
		{`{ ` + to + `out: "+/pos/#" }, { url: "mqtts://c", name: x, in: "orders/+/cmd/#" }`, "", "could circle"},
		{`{ ` + to + `out: "+/b", in: "$share/g/a/+" }`, "", "could circle"},
		{`{ ` + to + `out: a }, { url: "mqtts://c", name: x, in: a }`, "", "of the bridge main"},
		{`{ ` + to + `out: "a/+", in: "b/+" }`, `mappings { "b.*": "a.$1" }`, "is mapped to"},
		{`{ ` + to + `out: a, in: b, as: u }`, `accounts { A { jetstream: on, users: [{ user: u }], mappings { b: a } } }`, "is mapped to"},
		{`{ ` + to + `out: a }`, regions, "cluster: east"},
		{`{ ` + to + `out: a, cluster: east }`, "", "there is no `gateway`"},
	} {
		_, err := loadBridges(t, c.bridges, c.more)
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), bridgeSecret) {
			t.Errorf("%s with %q: want %q without the password, got %v", c.bridges, c.more, c.want, err)
		}
	}
	if _, err := Load(fileWith(t, `mqtt { bridges: [{ `+to+`out: a }] }`), Edge); err == nil {
		t.Error("a bridge without a port is ignored")
	}
	c, err := loadBridges(t, `{ `+to+`out: a, cluster: west }, { `+to+`name: x, out: a, cluster: east }`, regions)
	if err != nil || len(c.Bridges()) != 1 || c.Bridges()[0].Name != "x" {
		t.Errorf("the cluster does not run just its own bridge: %v", err)
	}
}

func TestBridgeDefaults(t *testing.T) {
	c, err := loadBridges(t, `{ url: "mqtts://b", user: u, password: s3cret, as: onward, out: "+/data/#" }`, `
		authorization { users: [{ user: onward }] }
		deliver: [{ stream: SALES, subjects: "*.data.>" }, { stream: OTHER, subjects: "*.other" }]`)
	if err != nil {
		t.Fatal(err)
	}
	if b := c.Bridges()[0]; b.URL.String() != "mqtts://b:8883" || b.ClientID != "petiole-hub" || !b.Retain {
		t.Errorf("the bridge is %+v", b)
	}
	if !slices.Contains(c.Secrets(), bridgeSecret) {
		t.Error("the password is no secret")
	}
}
