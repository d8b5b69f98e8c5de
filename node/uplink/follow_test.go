//go:build !windows

package uplink

import (
	"context"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	"petiole/internal/nats/access/resolver"
	"petiole/internal/testkit/testwait"
	"petiole/node"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/frame"
	"petiole/sync/link"
	"petiole/sync/priority"
	"petiole/sync/session"
	"petiole/sync/transfer"
	"petiole/sync/transport"
)

// nowhere is a hub's targets for tests in which no edge exports anything.
type nowhere struct{}

func (nowhere) Open(context.Context, *auth.Identity, *frame.Offer) (transfer.Target, error) {
	return nil, &frame.Error{Code: frame.CodeDenied}
}

// An account pushed to the hub reaches the edge, and remains usable there without the hub.
func TestEdgeFollowsAccountsOfItsHub(t *testing.T) {
	n := startNode(t, node.Program{}, head+"jetstream { store_dir: \""+filepath.Join(t.TempDir(), "js")+"\" }\n")
	dir, err := resolver.OpenDir(t.TempDir(), resolver.DirOptions{Deletion: resolver.KeepDeleted})
	if err != nil {
		t.Fatal(err)
	}
	hub, err := link.NewHub(link.HubOptions{
		Config:  link.HubConfig{Listen: "127.0.0.1:0", Name: "hub", TLS: auth.ServerTLS{Dir: t.TempDir()}, Users: []auth.User{{Name: "till", Password: "p"}}},
		Targets: nowhere{}, Respond: func(ctx context.Context, _ *auth.Identity, about string, question []byte) ([]byte, error) {
			if about != resolver.Topic {
				return nil, node.UnknownTopic(about)
			}
			return resolver.Answer(ctx, dir, question, n.Log), nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := hub.Start(); err != nil {
		t.Fatal(err)
	}
	defer hub.Close()

	changed := make(chan string, 1)
	cache, err := resolver.OpenCache(t.TempDir(), resolver.CacheOptions{Changed: func(key string) { changed <- key }})
	if err != nil {
		t.Fatal(err)
	}
	device, err := auth.LoadDevice(t.TempDir(), nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	var current atomic.Pointer[session.Session]
	edge, err := link.NewEdge(link.EdgeOptions{
		Config: link.EdgeConfig{
			URLs: []string{"quic://" + hub.Addr().String()}, Auth: auth.Login{User: "till", Password: "p"}, TLS: auth.ClientTLS{Pinned: hub.Fingerprint()},
		},
		Device: device, Sources: export.Engine(n.Engine), States: export.Meta(n.Engine.Meta()), Respond: handleAccountUpdates(cache),
		Services: []func(*session.Session){current.Store},
	})
	if err != nil {
		t.Fatal(err)
	}
	edge.Start()
	defer edge.Close()
	stop := followHub(cache, edge)

	operator, err := nkeys.CreateOperator(nkeys.AlgEd25519)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := nkeys.CreateAccount(nkeys.AlgEd25519)
	if err != nil {
		t.Fatal(err)
	}
	key, err := pair.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	account, pushed := jwt.NewAccountClaims(key), ""
	push := func() {
		t.Helper()
		if pushed, err = account.Encode(operator); err != nil {
			t.Fatal(err)
		}
		if _, err := dir.Save(pushed); err != nil {
			t.Fatal(err)
		}
		hub.Notify(resolver.Topic, []byte(key))
	}
	has := func() {
		t.Helper()
		if got, err := cache.Fetch(t.Context(), key); err != nil || got != pushed {
			t.Errorf("the edge has %.40q, %v", got, err)
		}
	}
	push()
	testwait.Until(t, "the account", func() bool {
		_, err := cache.Fetch(t.Context(), key)
		return err == nil
	})
	has()
	usedUp := current.Load().Window() // a change passes a budget that has no room for other requests
	usedUp.SetLimits(priority.Limits{Stopped: priority.SetOf(transport.UrgencyLive)})
	usedUp.Charge(priority.Requests, 1<<20)
	account.Limits.Conn = 5
	push()
	testwait.Until(t, "the change", func() bool { return len(changed) > 0 })
	if got := <-changed; got != key {
		t.Errorf("%s has changed", got)
	}
	has()
	hub.Close()
	stop()
	has()
}
