package pool_test

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/hub/fleet/ingest"
	"petiole/hub/fleet/registry"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/enginetest"
	"petiole/internal/testkit/nodetest"
	"petiole/node/ops/admin"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/link"
)

func (r *rig) tracker(i int) *registry.Registry { return r.Nodes[i].Node.Edges.Registry }

func invitation(name string) registry.Request {
	return registry.Request{Name: name, Streams: []string{"SALES"}, Valid: time.Hour}
}

// join redeems an invitation for a new device, and returns an option that gives an edge that
// device's key.
func join(b *registry.Registry, i registry.Invited) func(*link.EdgeOptions) {
	device := must(nkeys.CreateUser(nkeys.AlgEd25519))
	must(b.Join(must(device.PublicKey()), i.Secret.String()))
	return func(o *link.EdgeOptions) { o.Device, o.Config.Auth = device, auth.Login{} }
}

func (r *rig) awaitRefusal(e *edge, reason string) {
	r.t.Helper()
	r.Await(e.name+" hears: "+reason, func() bool { st := e.Status(); return !st.Connected && strings.Contains(st.LastError, reason) })
}

func TestInvitationWorksOnce(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		for _, made := range must(r.tracker(0).Invite(invitation("a"), invitation("b"), invitation("c"))) {
			var joined atomic.Int32
			var wg sync.WaitGroup
			for i, m := range r.Nodes {
				wg.Go(func() {
					if _, err := r.tracker(i).Join(made.Name+m.Name, made.Secret.String()); err == nil {
						joined.Add(1)
					} else if !strings.Contains(err.Error(), "works once") {
						t.Error(err)
					}
				})
			}
			if wg.Wait(); joined.Load() != 1 {
				t.Errorf("%d devices have joined by one invitation", joined.Load())
			}
		}
	})
}

// If several nodes need the secret for reply subjects at the same moment, they agree on one.
func TestOneReplyKey(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		keys := make([]string, len(r.Nodes))
		var wg sync.WaitGroup
		for i := range keys {
			wg.Go(func() { keys[i] = string(must(r.tracker(i).ReplyKey())) })
		}
		wg.Wait()
		for i, key := range keys {
			if later := string(must(r.tracker(i).ReplyKey())); key == "" || key != keys[0] || later != key {
				t.Errorf("node %d has %s and then %s, node 0 has %s", i, key, later, keys[0])
			}
		}
	})
}

func TestReplaceAndRevoke(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		old := r.edge("old", 2, join(r.tracker(1), must(r.tracker(0).Invite(invitation("shop")))[0]))
		old.add(1)
		r.drain(old)
		successor := join(r.tracker(0), must(r.tracker(1).Replace(invitation("shop"))))
		r.awaitRefusal(old, "has taken the place")
		e := r.edge("new", 1, successor)
		e.add(1)
		r.drain(e)

		r.kill(2)
		r.Ready()
		r.check(r.tracker(0).Revoke("shop", admin.Caller{}, registry.DeviceSignOff{}))
		r.awaitRefusal(e, "shut out")
		r.restart(2)
		r.awaitRefusal(r.edge("again", 2, successor), "shut out")
	})
}

// A former single hub is the last of the founders to join a new cluster. It brings its certificate,
// invited edges, invitations and export positions into the cluster.
func TestSingleHubIsAdopted(t *testing.T) {
	var (
		pinned string
		device func(*link.EdgeOptions)
		open   registry.Invited
	)
	id, offer := &auth.Identity{EdgeID: "E", Streams: []string{"*"}}, &frame.Offer{To: "EARLIER"}
	single := func(i int, c *nodetest.Config) {
		if i != 2 || pinned != "" {
			return
		}
		pinned = must(link.NewHub(link.HubOptions{Config: link.HubConfig{TLS: auth.ServerTLS{Dir: c.Engine.Dir}}})).Fingerprint()
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		b, e := enginetest.Start(t, *c.Engine)
		defer enginetest.Stop(t, b, e)
		tracker := must(registry.Open(registry.Meta(e.Meta(), slog.Default())))
		made := must(tracker.Invite(invitation("shop"), invitation("later")))
		device, open = join(tracker, made[0]), made[1]
		stored := make(chan error, 1)
		must(0, must(ingest.New(ingest.Options{Engine: e}).Open(ctx, id, offer)).Ingest(ctx, firstBatch(), func(_ frame.Position, err error) { stored <- err }))
		must(0, <-stored)
	}
	simulate(t, single, func(t *testing.T, r *rig) {
		if pos, _ := must(r.Nodes[0].Node.Edges.Targets.Open(t.Context(), id, offer)).Position(); pos.Through != 1 {
			t.Errorf("the position is %+v", pos)
		}
		for i, m := range r.Nodes {
			if got := r.hubs[i].Hub.Fingerprint(); got != pinned {
				t.Errorf("%s presents %s, want %s", m.Name, got, pinned)
			}
			r.Await(m.Name+" has a replica", func() bool { s, ok := m.Engine.Stream("EARLIER"); return ok && s.State().Msgs == 1 })
		}
		e := r.edge("shop", 0, device)
		e.add(1)
		r.drain(e)
		later := join(r.tracker(1), open)
		r.check(r.tracker(0).Revoke("later", admin.Caller{}, registry.DeviceSignOff{}))
		time.Sleep(time.Second)

		// A node that restarts while the others are down is ready at once, and has the certificate,
		// the invited edges and the invitations. Without a majority it acknowledges no messages and
		// changes nothing.
		for i := range r.Nodes {
			r.kill(i)
		}
		begin := time.Now()
		if r.restart(2); time.Since(begin) > time.Second {
			t.Errorf("the start took %v", time.Since(begin))
		}
		e.add(1)
		r.awaitRefusal(r.edge("later", 2, later), "shut out")
		r.Await("the edge hears why", func() bool { return strings.Contains(e.Status().Obstacle, "no majority") })
		if err := r.tracker(2).Revoke("shop", admin.Caller{}, registry.DeviceSignOff{}); err == nil || e.acknowledged() != 1 {
			t.Errorf("without a majority: %d acknowledged, revoking gives %v", e.acknowledged(), err)
		}
		r.restart(1)
		r.verify(e)
	})
}

// A node that is cut off has not learned that an edge has joined, and refuses the edge. That
// refusal must not keep the edge from trying the other nodes.
func TestStaleRefusal(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		device := must(nkeys.CreateUser(nkeys.AlgEd25519))
		enter := func() {
			must(r.tracker(0).Join(must(device.PublicKey()), must(r.tracker(0).Invite(invitation("shop")))[0].Secret.String()))
		}
		stored := states{new(sync.Map)}
		shop := func(o *link.EdgeOptions) { o.Device, o.Config.Auth, o.States = device, auth.Login{}, stored }
		enter()
		e := r.edge("shop", 2, shop)
		r.Await("the edge knows all nodes", func() bool { return len(e.Status().LearnedURLs) == 2 })
		r.check(r.tracker(2).Revoke("shop", admin.Caller{}, registry.DeviceSignOff{}))
		e.Close()
		r.net.Partition([]string{"n2"}, []string{"n0", "n1"})
		time.Sleep(15 * time.Second)
		enter()
		e = r.edge("shop", 2, shop)
		unknown := r.edge("new", 2, join(r.tracker(0), must(r.tracker(0).Invite(invitation("new")))[0]))
		if time.Sleep(10 * time.Second); !e.Status().Connected {
			t.Errorf("the edge stays away: %s", e.Status().LastError)
		}
		r.awaitRefusal(unknown, "no majority")
	})
}

// The node that an edge is connected to reaches the stream's leader but not the meta leader, so it
// does not learn that the edge was revoked. The stream's leader must refuse the edge's export.
func TestRevokedBehindStaleNode(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		c := r.Nodes[0].Node.Cluster
		i := slices.Index([]string{"n0", "n1", "n2"}, c.MetaLeader())
		leader, stale := (i+1)%3, (i+2)%3
		e := r.edge("shop", stale, join(r.tracker(i), must(r.tracker(i).Invite(invitation("shop")))[0]))
		e.add(1)
		r.verify(e)
		r.Await("the third node leads the stream", func() bool {
			_ = c.StepDown(t.Context(), accounts.Global, "SALES", &api.Placement{Preferred: r.Nodes[leader].Name}) // the error is ignored: the call fails if that node is the leader already
			return r.Leader("SALES") == leader
		})
		time.Sleep(time.Second)
		r.net.Partition([]string{r.Nodes[i].Name}, []string{r.Nodes[stale].Name})
		r.check(r.tracker(leader).Revoke("shop", admin.Caller{}, registry.DeviceSignOff{}))
		time.Sleep(time.Second)
		e.add(1)
		if time.Sleep(10 * time.Second); e.acknowledged() != 1 {
			t.Error("the hub has stored a message of a revoked edge")
		}
	})
}

// Two clones of an edge are connected to different nodes, and take the export away from each other.
// They must report that, and wait before they retry.
func TestClonesAtTwoNodes(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		device := join(r.tracker(0), must(r.tracker(0).Invite(invitation("shop")))[0])
		first := r.edge("shop", 0, device)
		time.Sleep(2 * time.Second)
		r.edge("shop", 1, device)
		time.Sleep(2 * time.Second)
		if st := first.Status().Exports[0]; !strings.Contains(st.LastError, "cloned") {
			t.Errorf("status %+v", st)
		}
	})
}
