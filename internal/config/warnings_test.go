package config

import (
	"strings"
	"testing"

	"petiole/internal/access/secret"
)

// Each of these configuration files loads without an error. It causes exactly the listed warning,
// or no warning if none is listed.
func TestWarnings(t *testing.T) {
	const quotes = `is enclosed in typographic quotes, which count as part of the value; replace them with straight quotes (")`
	for _, c := range []struct{ text, want string }{
		{"http_port: 8222\nmonitor_port: 8222", ""},
		{"max_conn: 5\nmax_connections: 5", ""},
		{"cluster { authorization {} }", ""},
		{"gateway { name: g, authorization { timeout: 2 } }", "timeout: has no effect"},
		{`cluster { routes: ["nats-router://a:6223", "route://b", "tcp://c"] }`, ""},
		{"prof_port: 65432", "prof_port: has no effect"},

		{"authorization { user: u, password: “hunter2” }", "password: " + quotes},
		{"authorization { token: ‘hunter2’ }", "token: " + quotes},
		{"accounts { A { users: [{ user: u, password: „hunter2“ }] } }", "password: " + quotes},
		{"edges { users: [{ user: u, password: p, streams: [«hunter2»] }] }", "streams: " + quotes},
		{`edges { users: [{ user: u, password: p, streams: "A,B" }] }`, `is one stream, not a list; write a list: ["A", "B"]`},
		{"authorization { user: u, password: hunter’2 }", ""},

		{"accounts { A { limits { max_connections: 0 } } }", "max_connections: 0 admits no client; write -1 for no limit"},
		{"accounts { A { limits { max_subs: 0 } } }", "max_subs: 0 permits no subscription"},
		{"accounts { A { limits { max_payload: 0 } } }", "max_payload: 0 permits only empty messages"},
		{"jetstream: true, accounts { A { jetstream { max_mem: 0 } } }", "max_mem: 0 permits no new streams"},
		{"jetstream: true, accounts { A { jetstream { max_file: 0 } } }", "max_file: 0 permits no new streams"},
		{"jetstream: true, accounts { A { jetstream { max_file: -1, max_streams: 0 } } }", ""},
		{"jetstream { max_mem: 0 }", "max_mem: 0 is no limit here"},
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
