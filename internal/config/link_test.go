package config

import (
	"reflect"
	"strings"
	"testing"

	"petiole/internal/fleet/plan"
)

func TestLinkKeys(t *testing.T) {
	c, err := Load(write(t, "edge.conf", `
		accounts { SHOP { jetstream: enabled } }
		live: [
			{ up: "alarm.>", prefix: store-42, priority: high }
			{ down: "cmd.>", prefix: store-42, priority: normal }
			{ broadcast: "cmd.>" }
		]
		imports: [{ bucket: CONFIG, filter: "store-42.>" }, { stream: JOBS, priority: low }, OBJ_FILES]
		link { account: SHOP, deny: "hr.>", plan: ask, manage: false, hub_api: true }`), Edge)
	if err != nil {
		t.Fatal(err)
	}
	want := plan.Local{
		Live:    []plan.Live{{Up: "alarm.>", Prefix: "store-42", Priority: plan.High}, {Down: "cmd.>", Prefix: "store-42"}, {Broadcast: "cmd.>"}},
		Imports: []plan.Import{{Stream: "KV_CONFIG", Filter: "store-42.>"}, {Stream: "JOBS", Priority: plan.Low}, {Stream: "OBJ_FILES"}},
		Account: "SHOP", Deny: []string{"hr.>"}, Plan: plan.Ask, Manage: new(false), HubAPI: new(true),
	}
	if !reflect.DeepEqual(c.Link, want) || !c.JetStream.Enabled || len(c.Warnings) > 0 {
		t.Errorf("got %+v, JetStream %v, warnings %v", c.Link, c.JetStream.Enabled, c.Warnings)
	}
}

func TestRightsKeys(t *testing.T) {
	c, err := Load(write(t, "hub.conf", `edges { jwt_rights: true, users: [
		{ user: shop, password: x, permissions { publish: "{name}.>", subscribe { allow: ["a.>", "b q"], deny: "a.x" } }, read: [KV_C, "JOBS:jobs.{n}.>"] }
		{ user: old, password: x, streams: S, permissions { publish { deny: x } } }
	] }`), Hub)
	if err != nil {
		t.Fatal(err)
	}
	want := plan.Rights{
		Publish:   plan.Permission{Allow: []string{"{name}.>"}},
		Subscribe: plan.Permission{Allow: []string{"a.>", "b q"}, Deny: []string{"a.x"}},
		Read:      []plan.Import{{Stream: "KV_C"}, {Stream: "JOBS", Filter: "jobs.{n}.>"}},
	}
	if u := c.Edges.Users; !reflect.DeepEqual(u[0].Rights, want) || !u[1].Rights.IsZero() || !c.Edges.JWTRights {
		t.Errorf("got %+v", c.Edges)
	}
	if len(c.Warnings) != 2 {
		t.Errorf("warnings %v, want one for deny without allow and one for jwt_rights", c.Warnings)
	}
}

func TestLinkMistakes(t *testing.T) {
	const user = "edges { users: [{ user: a, password: b, "
	for text, want := range map[string]string{
		`live: [{ up: a, down: a }]`:                           "exactly one of up, down and broadcast",
		`live: [{ prefix: a }]`:                                "exactly one of up, down and broadcast",
		`live: [{ upp: a }]`:                                   `did you mean "up"`,
		`live: [{ up: "a..b" }]`:                               "is not a subject",
		`live: [{ up: "$JS.API.>" }]`:                          "begin with $JS cannot be live",
		`live: [{ down: "_INBOX.>" }]`:                         "begin with _ cannot be live",
		`live: [{ down: a, prefix: "{name}" }]`:                "only a hub expands",
		`live: [{ broadcast: a, prefix: p }]`:                  "takes no prefix",
		`live: [{ up: a, priority: urgent }]`:                  "high, normal or low",
		`live: [{ up: "a.>" }, { up: a.b, prefix: p }]`:        `"up a.b" overlaps "up a.>"`,
		`imports: [{ stream: A, bucket: B }]`:                  "either stream or bucket",
		`imports: [{ stream: OBJ_A, filter: x }]`:              "takes no filter",
		`imports: [{ bucket: A }, KV_A]`:                       "overlaps",
		"imports: [A]\nexports: [A]":                           "both imported and exported",
		"live: [{ up: a }]\njetstream: false":                  "needs JetStream",
		`link { account: NONE }`:                               "there is no account",
		"accounts { S {} }\nsystem: S\nlink { account: S }":    "cannot use the link",
		`link { plan: never }`:                                 "accept or ask",
		user + `read: "A.B" }] }`:                              "is not a stream name",
		user + `streams: S, read: "A:" }] }`:                   "bad value",
		user + `streams: S, permissions { import: "a.>" } }]}`: "unknown key",
		user + `permissions {} }] }`:                           "streams is missing",
	} {
		p := Edge
		if strings.HasPrefix(text, user) {
			p = Hub
		}
		_, err := Load(write(t, "x.conf", text), p)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: got %v, want one problem with %q", text, err, want)
		}
	}
}
