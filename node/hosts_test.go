//go:build !windows

package node

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petiole/internal/config"
	"petiole/internal/nats/broker"
)

func loadText(t *testing.T, text string) *config.Config {
	t.Helper()
	path := filepath.Join(t.TempDir(), "hub.conf")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := config.Load(path, config.Hub)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return c
}

// reachable names the ports that other machines can reach.
func reachable(c *config.Config) string {
	var names []string
	for i, host := range []string{c.Host, c.WebSocket.Host, c.MQTT.Host, c.LeafNodes.Host, c.HTTP.Host} {
		if host != config.Loopback {
			names = append(names, strings.Fields(every)[i])
		}
	}
	return strings.Join(names, " ")
}

// allPorts has a verb for further keys of each block.
const allPorts = "http_port: 8222, jetstream: true, %s\nwebsocket { port: 80, no_tls: true, %s }\nmqtt { port: 1883, %s }\nleafnodes { port: 7422, %s }"

const (
	withLogin = "authorization { user: u, password: p }"
	every     = "nats websocket mqtt leafnodes http"
)

func TestDefaultHosts(t *testing.T) {
	const open = "host: 0.0.0.0"
	for _, c := range []struct{ top, websocket, mqtt, leafnodes, want string }{
		{},
		{top: `listen: ":4222"`},
		{top: "accounts { SYS { users: [{ user: u, password: p }] } }, system_account: SYS"}, // others need no login
		{top: "http_login: never"},
		{top: withLogin, want: every},
		{top: "authorization { token: t }", want: every},
		{top: "authorization { users: [{ user: u, password: p }] }, no_auth_user: u", want: every}, // the owner wants guests
		{top: open, want: "nats http"},
		{top: "host: 127.0.0.1, " + withLogin, want: "websocket mqtt leafnodes"},
		{top: "edges { viewers: [{ user: v, password: p }] }", want: "http"},
		{websocket: open, want: "websocket"},
		{websocket: withLogin, want: "websocket"},
		{mqtt: open, want: "mqtt"},
		{mqtt: withLogin, want: "mqtt"},
		{leafnodes: open, want: "leafnodes"},
		{leafnodes: withLogin, want: "leafnodes"},
	} {
		cfg := loadText(t, fmt.Sprintf(allPorts, c.top, c.websocket, c.mqtt, c.leafnodes))
		settleHosts(cfg)
		if got := reachable(cfg); got != c.want {
			t.Errorf("%+v: other machines reach %q", c, got)
		}
	}
}

// A reload opens no socket, and leaves none open without its login.
func TestDefaultHostsInAReload(t *testing.T) {
	reload := func(from, to string) (*config.Config, error) {
		running, next := loadText(t, fmt.Sprintf(allPorts, from, "", "", "")), loadText(t, fmt.Sprintf(allPorts, to, "", "", ""))
		settleHosts(running)
		return next, next.SettleHosts(openings(next), running)
	}
	next, err := reload("", withLogin)
	if err != nil || reachable(next) != "" || !strings.Contains(fmt.Sprint(next.Warnings), "restart") {
		t.Errorf("a new login: %v; other machines reach %q, and the warnings are %v", err, reachable(next), next.Warnings)
	}
	if _, err := reload(withLogin, ""); !strings.Contains(fmt.Sprint(err), "would be open on 0.0.0.0 without a login") {
		t.Errorf("a removed login: %v", err)
	}
	if next, err := reload(withLogin, "authorization { token: t }"); err != nil || reachable(next) != every {
		t.Errorf("another login: %v; other machines reach %q", err, reachable(next))
	}
}

func TestForeignPagesNeedASecret(t *testing.T) {
	for _, c := range []struct {
		top, websocket string
		want           int
	}{
		{want: http.StatusForbidden},
		{top: "authorization { users: [{ user: u, password: p, permissions { publish: pos } }] }, no_auth_user: u", want: http.StatusForbidden},
		{top: withLogin, websocket: "user_cookie: u, pass_cookie: p", want: http.StatusForbidden},
		{top: withLogin, want: http.StatusSwitchingProtocols},
		{websocket: `allowed_origins: "https://news.example"`, want: http.StatusSwitchingProtocols},
		{websocket: "same_origin: false", want: http.StatusSwitchingProtocols},
	} {
		n, _, _ := startNode(t, fmt.Sprintf("listen: \"127.0.0.1:-1\"\n%s\nwebsocket { listen: \"127.0.0.1:-1\", no_tls: true, %s }", c.top, c.websocket))
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+n.Broker.ListenAddr(broker.ConnWebSocket).String(), nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header = http.Header{
			"Origin": {"https://news.example"}, "Upgrade": {"websocket"}, "Connection": {"Upgrade"},
			"Sec-Websocket-Version": {"13"}, "Sec-Websocket-Key": {"AAAAAAAAAAAAAAAAAAAAAA=="},
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != c.want {
			t.Errorf("%+v: status %d", c, resp.StatusCode)
		}
	}
}
