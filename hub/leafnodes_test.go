package hub

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"petiole/internal/config"
	"petiole/internal/testkit/testwait"
	"petiole/node"
)

// reloadWith replaces a text in a program's configuration file, and reloads it.
func reloadWith(t *testing.T, n *node.Node, p config.Program, old, replacement string) {
	t.Helper()
	path := n.Config().Path
	text, err := os.ReadFile(path)
	if err != nil || !strings.Contains(string(text), old) {
		t.Fatalf("%s lacks %q: %v", path, old, err)
	}
	if err := os.WriteFile(path, []byte(strings.Replace(string(text), old, replacement, 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Load(path, p)
	if err == nil {
		_, err = n.Reload(cfg)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// An edge's remote can be a hub, so this test needs no nats-server.
func TestLeafNodesAreReportedAndReloaded(t *testing.T) {
	hub := startProgram(t, Program(), `http: "127.0.0.1:-1", accounts { A { limits { max_leafnodes: 1 } } }
		websocket { listen: "127.0.0.1:-1", no_tls: true }
		leafnodes { listen: "127.0.0.1:-1", authorization { user: u, password: old, account: A, timeout: 60 } }`)
	st := hub.Status()
	edge := func(name, url string) *node.Node {
		return startProgram(t, node.Program{Program: config.Edge}, fmt.Sprintf(
			`server_name: %s, leafnodes { reconnect: "20ms", remotes: [{ url: %q, first_info_timeout: 60 }] }`, name, strings.Replace(url, "://", "://u:old@", 1)))
	}
	await := func(n *node.Node, failure string) {
		t.Helper()
		testwait.Until(t, "the remote's state "+failure, func() bool {
			r := n.Status().LeafNodes.Remotes[0]
			return r.Connected == (failure == "") && strings.Contains(strings.ToLower(r.Error), failure)
		})
	}
	first := edge("first", st.WebSocket.URL)
	await(first, "")
	testwait.Until(t, "the hub lists it", func() bool { return len(hub.Status().LeafNodes.Connections) == 1 })
	for path, want := range map[string]string{
		"/leafz": `"websocket": true`, "/leafz?acc=A": `"name": "first"`, "/leafz?acc=$G": `"leafnodes": 0`, "/leafz?subs=1": `"$LDS.`,
		"/varz": `"leafnodes": 1`, "/connz": `"num_connections": 0`, "/accountz?acc=A": `"leafnode_connections": 1`,
		"/metrics": "petiole_leafnode_connections 1",
	} {
		testwait.Until(t, path+" shows "+want, func() bool {
			resp, err := http.Get(strings.TrimSuffix(st.HTTPURL, "/") + path)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			body, err := io.ReadAll(resp.Body)
			return err == nil && strings.Contains(string(body), want)
		})
	}
	second := edge("second", st.LeafNodes.URL)
	await(second, "maximum")
	reloadWith(t, hub, config.Hub, "max_leafnodes: 1", "max_leafnodes: 2")
	await(second, "")

	reloadWith(t, hub, config.Hub, "password: old", "password: new")
	await(first, "authorization")
	reloadWith(t, first, config.Edge, "u:old@", "u:new@")
	await(first, "")
	reloadWith(t, first, config.Edge, "first_info_timeout: 60", "disabled: true")
	testwait.Until(t, "all have left", func() bool { return len(hub.Status().LeafNodes.Connections) == 0 })
	if l := first.Status().LeafNodes; l != nil {
		t.Errorf("an edge without remotes reports %+v", l)
	}
}
