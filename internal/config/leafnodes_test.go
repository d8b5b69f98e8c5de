package config

import (
	"fmt"
	"strings"
	"testing"

	"petiole/internal/fleet/plan"
)

func TestLeafRemotes(t *testing.T) {
	cfg, err := Load(write(t, "x.conf", `accounts { A {} }, leaf { remotes: [
		{ urls: ["leaf://u:p@a", "tls://b:1", "[::1]"], local: A, compression: { mode: auto, rtt: ["0s", "5ms"] }, tls {} }
		{ url: "wss://c/x", compression: false, proxy { url: "https://p", username: u, password: p } }
		{ url: d, disabled: true }
	] }`), Edge)
	if err != nil || len(cfg.Warnings) > 0 || len(cfg.LeafNodes.Remotes) != 2 {
		t.Fatal(err, cfg)
	}
	a, b := cfg.LeafNodes.Remotes[0], cfg.LeafNodes.Remotes[1]
	got := fmt.Sprintln(a.URLs, a.Account, a.Compression, a.TLS.Config != nil, b.URLs, b.Compression, b.Proxy.URL)
	if want := "[nats-leaf://u:p@a:7422 tls://b:1 nats-leaf://[::1]:7422] A {s2_auto [0s 5ms]} true [wss://c:7422/x] {off []} https://u:p@p:443\n"; got != want {
		t.Errorf("got  %swant %s", got, want)
	}
	cfg.Plan = &plan.Plan{Live: []plan.Live{{Up: "a"}}}
	if s := cfg.LinkSettings(); len(s.Live) != 0 || len(s.Refused) != 1 {
		t.Errorf("a plan adds live entries beside a remote: %+v", s)
	}
}

// TestLeafMistakes covers errors, warnings and what `check` says about the open port.
func TestLeafMistakes(t *testing.T) {
	remote := func(keys string) string { return "leafnodes { remotes: [{ url: a, " + keys + " }] }" }
	port := func(keys string) string { return "leafnodes { port: 1, " + keys + " }" }
	for _, c := range []struct {
		program    Program
		text, want string
	}{
		{Edge, "leafnodes {}", ""},
		{Hub, "leafnodes {}", ""},
		{Hub, "leafnodes { remotes: [] }", ""},
		{Edge, port(""), "x.conf:1: leafnodes.port: an edge accepts no leaf nodes"},
		{Edge, `leafnodes { listen: "a:1" }`, "x.conf:1: leafnodes.listen: an edge accepts no leaf nodes"},
		{Hub, remote(""), ""},
		{Hub, port("host: 127.0.0.1, remotes: [{ url: a }]"), ""},
		{Edge, port("remotes: [{ url: a }]"), "run this file with `hub`"},
		{Hub, "server_name: a, cluster { name: c, port: 2 }, " + remote(""), "joins no other server as a leaf node"},
		{Hub, "server_name: a, gateway { name: c, port: 2 }, " + remote(""), "joins no other server as a leaf node"},
		{Edge, remote("") + ", live: [{ up: a }]", "also has `live` entries"},
		{Edge, remote("account: A") + ", live: [{ up: a }], accounts { A {} }", ""},
		{Edge, remote("account: A"), `there is no account "A"`},
		{Edge, remote(`account: "$SYS"`), "there is no system account"},
		{Edge, remote(`urls: "ws://b"`), "some URLs are for WebSocket"},
		{Edge, remote(`urls: "nats://u:hidden@b:0"`), "urls: bad value; accepted"},
		{Edge, remote(`urls: "nats://u:123/hidden@b"`), "has an @ after the host"},
		{Edge, remote(`urls: "nats://u:123#hidden@b"`), "has an @ after the host"},
		{Edge, remote(`urls: "nats://u:p@b:1,nats://u:hidden@c:1"`), "urls: "},
		{Edge, remote(`urls: "nats://u:a%2Fb@c@b"`), ""},
		{Edge, remote("seed: hidden"), "seed: bad value; accepted"},
		{Edge, remote("creds: absent"), "cannot use absent"},
		{Edge, remote("tls { insecure: true }"), "accepts any certificate"},
		{Edge, remote("tls { cert_file: a }"), "cert_file and key_file are both needed"},
		{Edge, remote(`proxy { url: "socks://p:1" }`), "proxy.url: bad value"},
		{Edge, remote(`proxy { url: "http://p", tls {} }`), "tls needs a URL that begins with https://"},
		{Edge, remote("}, { url: a"), "the same remote appears twice"},
		{Hub, port(""), "anyone who reaches port 1"},
		{Hub, "no_auth_user: g, authorization { users: [{ user: g }] }, " + port(""), "anyone who reaches port 1"},
		{Hub, "leafnodes { authorization { user: a, password: b } }", "without a port"},
		{Hub, port("authorization { user: a }"), "has no password"},
		{Hub, port("authorization { user: a, password: b, account: A }"), `there is no account "A"`},
		{Hub, port("authorization { user: a, password: b, users: [{ user: c, password: d }] }"), "users excludes user"},
		{Hub, port(`min_version: "2.7.9"`), `bad value "2.7.9"`},
		{Hub, port(`compression { rtt: ["9ms", "1ms"] }`), `bad value "1ms"`},
		{Hub, port("") + ", authorization { users: [{ user: a, password: b, connection_types: LEAFNODE }] }", ""},
	} {
		cfg, err := Load(write(t, "x.conf", c.text), c.program)
		got := fmt.Sprint(err)
		if err == nil {
			got = strings.Join(cfg.Exposure(), "\n")
			for _, w := range cfg.Warnings {
				got += fmt.Sprint(w)
			}
		}
		if !strings.Contains(got, c.want) || c.want == "" && got != "" || strings.Contains(got, "hidden") {
			t.Errorf("%s: %s\ngot  %s\nwant %s", c.program, c.text, got, c.want)
		}
	}
}

func TestWebSocketAvoidsNoGuardOfLeafNodes(t *testing.T) {
	verify, login := &TLS{Verify: true}, []User{{Name: "a"}}
	for i, c := range []struct {
		leaf LeafNodes
		ws   ClientPort
		want bool
	}{
		{LeafNodes{}, ClientPort{}, false},
		{LeafNodes{Port: 1}, ClientPort{}, true},
		{LeafNodes{Port: 1}, ClientPort{Token: "t"}, false},
		{LeafNodes{Port: 1, TLS: verify}, ClientPort{}, false},
		{LeafNodes{Port: 1, TLS: verify}, ClientPort{TLS: verify}, true},
		{LeafNodes{Port: 1, TLS: verify, Users: login}, ClientPort{Token: "t"}, true},
	} {
		if cfg := (Config{LeafNodes: c.leaf, WebSocket: &WebSocket{ClientPort: c.ws}}); cfg.LeafsOverWebSocket() != c.want {
			t.Errorf("case %d: want %v", i, c.want)
		}
	}
}
