package config

import (
	"strings"
	"testing"

	"petiole/internal/nats/access/secret"
)

// Each of these configuration files loads without an error. It causes exactly the listed warning,
// or no warning if none is listed.
func TestWarnings(t *testing.T) {
	for name, text := range map[string]string{
		"EMPTY": "", "BRACE": "hunter}", "COMMENT": "hunter #2", "COMMA": "hunter,a=2", "REFERS": "$COMMA", "QUOTED": `"hunter #2"`, "WHOLE": "hunter2\n",
	} {
		t.Setenv(name, text)
	}
	const quotes = `is enclosed in typographic quotes, which count as part of the value; replace them with straight quotes (")`
	for _, c := range []struct{ text, want string }{
		{"http_port: 8222\nmonitor_port: 8222", ""},
		{"max_conn: 5\nmax_connections: 5", ""},
		{"cluster { host: localhost, authorization {} }", ""},
		{"gateway { name: g, host: localhost, authorization { timeout: 2 } }", "timeout: has no effect"},
		{`cluster { host: localhost, routes: ["nats-router://a:6223", "route://b", "tcp://c"] }`, ""},
		{"prof_port: 65432", "prof_port: has no effect"},
		{"jetstream { sync_interval: 100 }", "100 has no unit, so it means 100 seconds"},
		{"mqtt { port: 1883, consumer_inactive_threshold: 7 }", "7 has no unit"},
		{`mqtt { port: 1883 }, mappings { "dev.>": "site/a.>" }`, `"site/a.>" has no MQTT topic`},
		{`mqtt { port: 1883 }, mappings { "dev.*.>": "v1//2.{{ wildcard(1) }}.>" }`, ""},
		{`mappings { "dev.>": "site/a.>" }`, ""},

		{`mqtt { listen: "0.0.0.0:1883", host: 127.0.0.1 }`, "mqtt.host: `listen` names another host, and that one counts"},
		{`listen: "127.0.0.1:4222", net: 0.0.0.0`, "listen: `net` names another host"},
		{"edges { listen: 7423, port: 7424 }", "edges.listen: `port` names another port"},
		{`listen: "127.0.0.1:4222", host: 127.0.0.1, port: 4222`, ""},
		{"listen: 4222, host: 127.0.0.1", ""},

		{"authorization { user: u, password: “hunter2” }", "password: " + quotes},
		{"authorization { token: ‘hunter2’ }", "token: " + quotes},
		{"accounts { A { users: [{ user: u, password: „hunter2“ }] } }", "password: " + quotes},
		{"edges { users: [{ user: u, password: p, streams: [«hunter2»] }] }", "streams: " + quotes},
		{`edges { users: [{ user: u, password: p, streams: "A,B" }] }`, `is one stream, not a list; write a list: ["A", "B"]`},
		{"authorization { user: u, password: hunter’2 }", ""},

		{`authorization { token: "" }`, "authorization.token: is empty, so it admits clients without a login"},
		{"authorization { token: $EMPTY }", "authorization.token: is empty"},
		{"authorization { users: [] }", "authorization.users: is empty"},
		{`authorization { user: u, password: p, token: "" }`, ""},
		{"mqtt { port: 1883, authorization { token: $EMPTY } }", "mqtt.authorization.token: is empty, so this port has no login of its own"},
		{`authorization { token: "${hunter}" }`, "token: looks like a placeholder, but is itself the secret; for a variable, write $NAME without quotes or braces"},
		{`authorization { token: "$TOKEN" }`, "token: looks like a placeholder"},
		{"authorization { user: u, password: null }", "password: looks like a placeholder"},
		{`authorization { user: null, password: "$hunter2" }`, ""},

		{"authorization { token: $BRACE }", `token: uses only a part of $BRACE, which has a blank, a comma, a brace or the like; put it in quotes in the environment, as in BRACE='"..."'`},
		{"authorization { token: $COMMENT }", "uses only a part of $COMMENT"},
		{"T: $COMMA\nauthorization { token: $T }", "uses only a part of $COMMA"},
		{"authorization { token: $REFERS }", "uses only a part of $COMMA"},
		{"authorization { token: $QUOTED }", ""},
		{"authorization { token: $WHOLE }", ""},
		{"authorization { token: COMMA }", ""},
		{"T: COMMA\nauthorization { token: $T }", ""},
		{"COMMA: own\nauthorization { token: $COMMA }", ""},

		{"authorization { token: t, permissions { publish: a } }", "authorization.permissions: restricts no client"},
		{"authorization { default_permissions { publish: a } }", "default_permissions: restricts no client"},
		{"authorization { default_permissions { publish: a } }, accounts { A { users: [{ user: u, password: p }] } }", "default_permissions: restricts no client"},
		{"authorization { user: u, password: p, permissions { publish: a } }", ""},
		{"authorization { users: [{ user: u, password: p, permissions { pub: [] } }] }", `permissions.pub: is empty, which allows every subject; to allow none, write { deny: ">" }`},
		{"authorization { users: [{ user: u, password: p, permissions { subscribe { allow: [] } } }] }", "subscribe: is empty"},
		{"authorization { users: [{ user: u, password: p, permissions { publish: [], allow_responses: true } }] }", ""},

		{"accounts { A { limits { max_connections: 0 } } }", "max_connections: 0 admits no client; write -1 for no limit"},
		{"accounts { A { limits { max_subs: 0 } } }", "max_subs: 0 permits no subscription"},
		{"accounts { A { limits { max_payload: 0 } } }", "max_payload: 0 permits only empty messages"},
		{"jetstream: true, accounts { A { jetstream { max_mem: 0 } } }", "max_mem: 0 permits no new streams"},
		{"jetstream: true, accounts { A { jetstream { max_file: 0 } } }", "max_file: 0 permits no new streams"},
		{"jetstream: true, accounts { A { jetstream { max_file: -1, max_streams: 0 } } }", ""},
		{"jetstream { max_mem: 0 }", "max_mem: 0 is no limit here"},
		{"max_connections: -1", "max_connections: admits no client"},

		{"authorization { users: [{ user: u, password: p, allowed_connection_types: [] }] }", "is empty, which allows every connection type"},
		{"authorization { users: [{ user: u, password: p, permissions { pub { allow: [], deny: x } } }] }", "pub: has an empty `allow`"},
		{`authorization { users: [{ user: u, password: p, permissions { pub { allow: [], deny: ">" } } }] }`, ""},
		{"accounts { A { exports: [{ service: price, accounts: [] }] } }", "accounts: is empty, which lets every account import"},

		{`server_name: "${ID}"`, "server_name: has a variable that nothing replaces"},
		{"server_name: shop-$ID", "server_name: has a variable"},
		{`server_tags: [a, "$ZONE"]`, "server_tags: has a variable"},
		{`jetstream: true, sinks: [{ stream: S, postgres: "postgres://u:$(hunter)@db/x" }]`, "postgres: has a variable"},
		{`jetstream { store_dir: "$HOME/store" }`, "store_dir: has a variable"},
		{`jetstream { store_dir: "~/store" }`, "store_dir: begins with ~"},
		{`authorization { users: [{ user: u, password: "~/a$BC", permissions { pub: ["$JS.API.>", "$SRV.>"] } }] }, system_account: "$SYS"`, ""},
	} {
		cfg, err := Load(write(t, "x.conf", c.text), Hub)
		if err != nil {
			t.Errorf("%s: %v", c.text, err)
			continue
		}
		got := (&Error{Problems: cfg.Warnings}).Error()
		if len(cfg.Warnings) != min(len(c.want), 1) || !strings.Contains(got, c.want) || strings.Contains(got, "hunter") {
			t.Errorf("%s: warnings %q, want %q", c.text, got, c.want)
		}
	}
}

func TestZeroLimitsForbid(t *testing.T) {
	for written, want := range map[string]int{"0": -1, "-1": 0, "7": 7} {
		text := "jetstream: true, accounts { A { limits { max_conn: N, max_subs: N, max_payload: N }, jetstream { max_mem: N, max_file: N } } }"
		cfg, err := Load(write(t, "x.conf", strings.ReplaceAll(text, "N", written)), Edge)
		if err != nil {
			t.Fatal(err)
		}
		a := cfg.Accounts[0]
		got := [...]int{a.MaxConn, a.MaxSubs, a.MaxPayload, int(a.JetStream.MaxMemory), int(a.JetStream.MaxStore)}
		if got != [...]int{want, want, want, want, want} {
			t.Errorf("limits of %s are %v, want %d", written, got, want)
		}
	}
}

func TestAdviceSurvivesMasking(t *testing.T) {
	for _, advice := range []string{routesAccepted, gatewayURLsAccepted, ClusterFlags[0].accepts} {
		if got := secret.MaskKeys(advice); got != advice {
			t.Errorf("%s is shown as %s", advice, got)
		}
	}
}

// In quotes, the placeholder would become the token.
func TestRemedyForUnknownVariable(t *testing.T) {
	for _, text := range []string{"${hunter}", "$(hunter)"} {
		_, err := Load(write(t, "x.conf", "authorization {\ntoken: "+text+"\n}"), Edge)
		if err == nil || !strings.HasSuffix(err.Error(), writeVariable) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%s: %v", text, err)
		}
	}
	if _, err := Load(write(t, "x.conf", "authorization { token: $NO_SUCH_TOKEN }"), Edge); err == nil || strings.Contains(err.Error(), "quotes") {
		t.Errorf("an unset variable: %v", err)
	}
}

func TestGuardsOfPlansWithoutPlans(t *testing.T) {
	const hub = `hub { urls: "quic://h" }, `
	for text, want := range map[string]string{
		hub + `link { deny: "hr.>" }`:      "link.deny: stops no message",
		hub + "link { plan: ask }":         "link.plan: has no effect",
		`link { deny: "hr.>", plan: ask }`: "",
	} {
		cfg, err := Load(write(t, "x.conf", text), Edge)
		if err != nil {
			t.Fatal(err)
		}
		if got := (&Error{Problems: cfg.Warnings}).Error(); len(cfg.Warnings) != min(len(want), 1) || !strings.Contains(got, want) {
			t.Errorf("%s: warnings %q, want %q", text, got, want)
		}
	}
}

// nats-server accepts these files.
func TestVariablesWithNamesOfKeys(t *testing.T) {
	for _, text := range []string{
		`HUB = "nats-leaf://h:7422", leafnodes { remotes: [{ url: $HUB }] }`,
		`hub = "nats-leaf://h:7422", leafnodes { remotes: [{ url: $hub }] }`,
		"IMPORTS = [{ stream: { account: A, subject: o } }], accounts { A { exports: [{ stream: o }] }, B { imports: $IMPORTS } }",
		"EXPORTS = [{ stream: o }], accounts { A { exports: $EXPORTS } }",
		"deliver = { publish: a }, authorization { users: [{ user: u, password: p, permissions: $deliver }] }",
	} {
		if c, err := Load(write(t, "x.conf", text), Edge); err != nil || c.JetStream.Enabled {
			t.Errorf("%s: %v, %+v", text, err, c)
		}
	}
}
