package hub

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"

	"petiole/internal/config"
	"petiole/internal/nats/access/resolver"
	"petiole/internal/testkit/optest"
	"petiole/internal/testkit/testwait"
	"petiole/node"
	"petiole/node/uplink"
)

// begin starts a program with the configuration.
func begin(t *testing.T, p node.Program, conf string) (n *node.Node, stop func()) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "program.conf")
	if err := os.WriteFile(path, []byte("listen: \"127.0.0.1:-1\"\n"+conf), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Load(path, p.Program)
	if err != nil {
		t.Fatal(err)
	}
	if n, err = node.Start(p, cfg, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	stopped := false
	stop = func() {
		if !stopped {
			stopped = true
			if err := n.Stop(); err != nil {
				t.Error(err)
			}
		}
	}
	t.Cleanup(stop)
	return n, stop
}

// An account pushed to the hub reaches the edge. Its users can then log in at the edge even without
// the hub, and are disconnected when the hub revokes them.
func TestAccountsReachEdges(t *testing.T) {
	op := optest.NewOperator(t)
	sys, shop := op.Account("SYS"), op.Account("SHOP")
	al, bea := shop.User("al"), shop.User("bea")
	dir := t.TempDir()
	conf := func(name, kind string) string {
		return fmt.Sprintf("operator: %s\nsystem_account: %s\nresolver_preload { %s: %s }\njetstream { store_dir: %q }\nresolver { type: %s, dir: %q }\n",
			op.JWT, sys.Key, sys.Key, sys.JWT, filepath.Join(dir, name), kind, filepath.Join(dir, name+"-jwt"))
	}
	hub, stopHub := begin(t, Program(),
		conf("hub", "full")+"edges { listen: \"127.0.0.1:-1\", users: [ { user: till, password: secret, streams: [ \"*\" ] } ] }\n")
	at := hub.Status().Edges
	edgeConf := conf("edge", "cache") + fmt.Sprintf("hub { urls: [ \"quic://%s\" ], user: till, password: secret, tls { pinned: %q } }\n", at.Addr, at.Fingerprint)
	edge, stopEdge := begin(t, uplink.Edge(), edgeConf)

	login := func(n *node.Node, u *optest.User) (*nats.Conn, error) {
		nc, err := nats.Connect(n.Broker.ClientURL(), nats.UserCredentials(u.Creds()), nats.NoReconnect(), nats.Timeout(testwait.Patience))
		if err == nil {
			t.Cleanup(nc.Close)
		} else if !errors.Is(err, nats.ErrAuthorization) {
			t.Error(err)
		}
		return nc, err
	}
	admin, err := login(hub, sys.User("admin"))
	if err != nil {
		t.Fatal(err)
	}
	push := func() {
		t.Helper()
		if m, err := admin.Request("$SYS.REQ.CLAIMS.UPDATE", []byte(shop.JWT), testwait.Patience); err != nil || !strings.Contains(string(m.Data), "jwt updated") {
			t.Fatalf("%v, %v", m, err)
		}
	}
	if _, err := login(edge, al); err == nil {
		t.Error("al is in before the account is pushed")
	}
	push()
	var als *nats.Conn
	testwait.Until(t, "al to log in at the edge", func() bool {
		als, err = login(edge, al)
		return err == nil
	})
	beas, err := login(edge, bea)
	if err != nil {
		t.Fatal(err)
	}
	shop.Edit(func(c *jwt.AccountClaims) { c.Revoke(al.Key) })
	push()
	testwait.Until(t, "al to leave the edge", als.IsClosed)
	if err := beas.FlushTimeout(testwait.Patience); err != nil {
		t.Errorf("bea, whom nobody has revoked: %v", err)
	}

	stopHub()
	stopEdge()
	edge, _ = begin(t, uplink.Edge(), edgeConf)
	if _, err := login(edge, bea); err != nil {
		t.Errorf("bea without the hub: %v", err)
	}
	if _, err := login(edge, al); err == nil {
		t.Error("al is in without the hub, though he was revoked")
	}
}

// An edge drops the account of its own link when that is deleted, although the deletion ends the link.
// It also learns of a revocation that a reload of the hub applies.
func TestEdgeFollowsTheAccountOfItsLink(t *testing.T) {
	op := optest.NewOperator(t)
	sys := op.Account("SYS")
	shop := op.Account("SHOP", func(c *jwt.AccountClaims) { c.Limits.JetStreamLimits.DiskStorage, c.Limits.Streams = -1, -1 })
	al, bea := shop.User("al"), shop.User("bea")
	dir := t.TempDir()
	head := fmt.Sprintf("operator: %s\nsystem_account: %s\n", op.JWT, sys.Key)
	hubConf := func(preload string) string {
		return head + fmt.Sprintf(`jetstream { store_dir: %q }
			resolver { type: full, dir: %q, allow_delete: true, hard_delete: true }
			resolver_preload { %s: %s%s }
			edges { listen: "127.0.0.1:-1", users: [{ user: till, password: p, account: %s, streams: S }] }
			`, filepath.Join(dir, "hub"), filepath.Join(dir, "hub-jwt"), sys.Key, sys.JWT, preload, shop.Key)
	}
	hub, _ := begin(t, Program(), hubConf(", "+shop.Key+": "+shop.JWT))
	reload := func(preload string) {
		path := hub.Config().Path
		must(t, os.WriteFile(path, []byte("listen: \"127.0.0.1:-1\"\n"+hubConf(preload)), 0o600))
		next, err := config.Load(path, config.Hub)
		must(t, err)
		_, err = hub.Reload(next)
		must(t, err)
	}
	at := hub.Status().Edges
	edge, _ := begin(t, uplink.Edge(), head+fmt.Sprintf(`jetstream { store_dir: %q }
		resolver { type: cache, dir: %q }
		resolver_preload { %s: %s, %s: %s }
		hub { urls: "quic://%s", user: till, password: p, tls { pinned: %q } }
		`, filepath.Join(dir, "edge"), filepath.Join(dir, "edge-jwt"), sys.Key, sys.JWT, shop.Key, shop.JWT, at.Addr, at.Fingerprint))
	login := func(u *optest.User) *nats.Conn {
		nc, err := nats.Connect(edge.Broker.ClientURL(), nats.UserCredentials(u.Creds()), nats.NoReconnect(), nats.Timeout(testwait.Patience))
		must(t, err)
		t.Cleanup(nc.Close)
		return nc
	}
	als, beas := login(al), login(bea)
	testwait.Until(t, "the link", func() bool { return edge.Status().Hub.Connected })

	shop.Edit(func(c *jwt.AccountClaims) { c.Revoke(al.Key) })
	reload(", " + shop.Key + ": " + shop.JWT)
	testwait.Until(t, "al to leave the edge", als.IsClosed)

	hubDir, err := resolver.OpenDir(filepath.Join(dir, "hub-jwt"), resolver.DirOptions{Deletion: resolver.NoteDeleted})
	must(t, err)
	must(t, hubDir.Delete(shop.Key))
	reload("") // makes the hub read the account again
	testwait.Until(t, "bea to leave the edge", beas.IsClosed)
}
