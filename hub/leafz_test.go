package hub

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/optest"
	"petiole/internal/testkit/testwait"
	"petiole/node"
	"petiole/node/uplink"
)

// Edges appear as leaf nodes in nats-server's monitoring documents, and count as leaf nodes for the
// limits in JWTs.
func TestEdgesAreLeafNodes(t *testing.T) {
	op := optest.NewOperator(t)
	sys := op.Account("SYS")
	acc := op.Account("APP", func(c *jwt.AccountClaims) { c.Limits.DiskStorage, c.Limits.Streams, c.Limits.LeafNodeConn = -1, -1, 1 })
	hub := startProgram(t, Program(), fmt.Sprintf(`operator: %s, system_account: %s, resolver { type: full, dir: %q }
		resolver_preload { %s: %s, %s: %s }, http: "127.0.0.1:-1", edges { listen: "127.0.0.1:-1" }`, op.JWT, sys.Key, t.TempDir(), sys.Key, sys.JWT, acc.Key, acc.JWT))
	nc, err := nats.Connect(hub.Broker.ClientURL(), nats.UserCredentials(sys.User("admin").Creds()), nats.Timeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	events, err := nc.SubscribeSync("$SYS.ACCOUNT." + acc.Key + ".*")
	if err != nil || nc.Flush() != nil {
		t.Fatal(err)
	}
	expect := func(verb string) {
		t.Helper()
		var e struct{ Client struct{ Name, Kind string } }
		m, err := events.NextMsg(testwait.Patience)
		if err != nil || json.Unmarshal(m.Data, &e) != nil || !strings.HasSuffix(m.Subject, "."+verb) || e.Client.Name != "first" || e.Client.Kind != "Leafnode" {
			t.Fatalf("want %s: %+v, %v", verb, m, err)
		}
	}
	st := hub.Status()
	edge := func(name string) *node.Node {
		return startProgram(t, uplink.Edge(), fmt.Sprintf(
			"server_name: %s, hub { urls: \"quic://%s\", credentials: %q, tls { pinned: %q } }", name, st.Edges.Addr, acc.User(name).Creds(), st.Edges.Fingerprint))
	}
	edge("first")
	expect("CONNECT")
	second := edge("second")
	testwait.Until(t, "the limit", func() bool { return strings.Contains(second.Status().Hub.LastError, "allows 1 connected edges") })

	for path, want := range map[string]string{
		"/leafz": `"name": "first"`, "/leafz?acc=" + acc.Key: `"leafnodes": 1`, "/leafz?acc=" + sys.Key: `"leafnodes": 0`,
		"/varz": `"leafnodes": 1`, "/accountz?acc=" + acc.Key: `"leafnode_connections": 1`,
	} {
		resp, err := http.Get(strings.TrimSuffix(st.HTTPURL, "/") + path)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		if resp.Body.Close(); err != nil || !strings.Contains(string(body), want) {
			t.Errorf("%s lacks %s: %s, %v", path, want, body, err)
		}
	}
	if _, err := nc.Request("$SYS.REQ.CLAIMS.UPDATE", []byte(acc.Edit(func(c *jwt.AccountClaims) { c.Limits.LeafNodeConn = 0 })), testwait.Patience); err != nil {
		t.Fatal(err)
	}
	expect("DISCONNECT")
}
