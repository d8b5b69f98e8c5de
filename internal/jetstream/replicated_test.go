package jetstream

import (
	"bytes"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/storage/replication"
)

func TestReplicatedFailOver(t *testing.T) {
	inBothStorages(t, func(t *testing.T, kind api.StorageType) {
		g := newTrio(t, api.StreamConfig{Storage: kind, Retention: api.WorkQueuePolicy, RePublish: &api.RePublish{Source: "s.*", Destination: "out.$1"}})
		a, b, c := g.found()
		republished, onFollower := must(a.nc.SubscribeSync("out.*")), must(b.nc.SubscribeSync(">"))
		a.addConsumer(jetstream.ConsumerConfig{Durable: "C"})
		a.put("one", "two", "three")
		a.expectNext("one", true)
		g.expectEqual(2)
		must(nextMsg(republished, testwait.Patience))
		if m, err := nextMsg(onFollower, time.Second); err == nil {
			t.Fatalf("a follower published on %s", m.Subject)
		}
		if u := b.e.Total(); (u.Memory > 0) != (kind == api.MemoryStorage) || (u.Store > 0) != (kind == api.FileStorage) {
			t.Fatalf("a follower uses %d of memory and %d of storage", u.Memory, u.Store)
		}
		b.restart(false)
		c.restart(true)
		if b.r.Saved() != 0 || c.r.Saved() == 0 || c.e.Damage() != (DamageStats{}) || c.r.Stream().Leading() {
			t.Fatalf("saved %d after a crash and %d after a stop; damage %+v", b.r.Saved(), c.r.Saved(), c.e.Damage())
		}
		g.elect(c)
		if ack := c.put("one"); !ack.Duplicate || ack.Sequence != 1 {
			t.Fatalf("a repeated message got %+v", ack)
		}
		c.expectNext("two", true)
		g.expectEqual(1)
	})
}

// A replica replays its Raft log starting from the stream's first configuration, although the
// catalog has a later one.
func TestReplicatedReplaysOldLimits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{MaxMsgs: 1})
		a, b, _ := g.found()
		a.put("one", "two")
		a.check(a.r.Stream().Reconfigure(func(c *api.StreamConfig) { c.MaxMsgs = 5 }))
		b.restart(false)
		g.expectEqual(1)
	})
}

func TestReplicatedDeposedLeader(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{})
		a, b, _ := g.found()
		s, told := a.r.Stream(), false
		a.addConsumer(jetstream.ConsumerConfig{Durable: "C"})
		a.put("one")
		defer s.WatchRole(func() { told = !s.Leading() })()

		g.isolateLeader()
		pull := a.send(nextPrefix+"S.C", `{"batch":2}`)
		acked, published := a.send(must(nextMsg(pull, testwait.Patience)).Reply, ""), a.send("s.a", "lost")
		configured := make(chan error)
		go func() { configured <- s.Configure(&g.spec.Config) }()
		tags := g.elect(b)

		if m := must(nextMsg(pull, testwait.Patience)); m.Header.Get("Description") != "Leadership Change" || !told {
			t.Errorf("the waiting pull got %v; watcher told: %v", m.Header, told)
		}
		if err := <-configured; !errors.Is(err, ErrUnknown) {
			t.Errorf("a change without an outcome: %v", err)
		}
		s.Read(func(err error) {
			if !errors.Is(err, api.ErrClusterNotAvail) {
				t.Errorf("a read on the old leader: %v", err)
			}
		})
		for _, tag := range tags {
			a.r.Lose(tag, replication.NotTaken)
		}
		if m := must(nextMsg(published, testwait.Patience)); !bytes.Contains(m.Data, []byte("10008")) {
			t.Errorf("the lost publish got %s", m.Data)
		}
		if _, err := nextMsg(acked, time.Second); err == nil {
			t.Error("the lost acknowledgement was confirmed")
		}
		g.elect(a) // make the old leader lead again; it must have dropped its uncommitted proposals
		a.expectNext("one", true)
		g.expectEqual(1)
	})
}

// A replicated stream's timeouts fire on time, although leadership moves between nodes whose wall
// clocks differ.
func TestReplicatedClocks(t *testing.T) {
	for _, skew := range []time.Duration{0, 3 * time.Second, -time.Hour, 400 * 24 * time.Hour} {
		runInBubble(t, skew.String(), func(t *testing.T) {
			g := newTrio(t, api.StreamConfig{Duplicates: 40 * time.Second, MaxAge: time.Minute}, 0, skew, -skew)
			a, b, c := g.found()
			begin := time.Now()
			at := func(second int) { time.Sleep(time.Duration(second)*time.Second - time.Since(begin)) }
			a.addConsumer(jetstream.ConsumerConfig{Durable: "C", AckWait: 20 * time.Second, InactiveThreshold: 25 * time.Second})
			a.put("one")
			a.expectNext("one", false)
			at(10)
			g.elect(b)
			at(19)
			b.expectNext("", false)
			at(21)
			b.expectNext("one", true)
			b.put("two")
			at(30)
			g.elect(c)
			if at(39); !c.put("one").Duplicate {
				t.Error("the message id was forgotten early")
			}
			if at(41); c.put("one").Duplicate {
				t.Error("the message id was kept too long")
			}
			if at(54); a.r.Stream().NumConsumers() != 1 {
				t.Error("the consumer's client had too little time to find the new leader")
			}
			if at(59); a.r.Stream().NumConsumers() != 0 {
				t.Error("the inactive consumer remains")
			}
			g.expectEqual(3)
			at(61)
			g.expectEqual(2)
			g.elect(a)
			at(80)
			g.expectEqual(2)
			at(82)
			g.expectEqual(1)
		})
	}
}

// A leader that has received no entry since it started expires messages a little late at worst,
// whatever its wall clock says.
func TestReplicatedAgesSurvive(t *testing.T) {
	for name, forget := range map[string]func(*peer){
		"replay":   func(p *peer) { p.restart(false) },
		"restart":  func(p *peer) { p.restart(true) },
		"snapshot": (*peer).join,
		"new disk": func(p *peer) {
			p.restart(true, func() { p.check(os.RemoveAll(p.dir)) })
			p.join()
		},
	} {
		for _, skew := range []time.Duration{0, 8 * time.Hour, -8 * time.Hour} {
			runInBubble(t, name+"/"+skew.String(), func(t *testing.T) {
				g := newTrio(t, api.StreamConfig{MaxAge: time.Hour}, 0, skew)
				a, b, _ := g.found()
				a.put("one")
				time.Sleep(55 * time.Minute)
				forget(b)
				g.elect(b)
				time.Sleep(5*time.Minute - time.Second)
				g.expectEqual(1)
				time.Sleep(time.Minute + 2*time.Second)
				g.expectEqual(0)
			})
		}
	}
}

func TestReplicatedWrongClockKeepsIDs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{}, 0, time.Hour)
		a, b, _ := g.found()
		a.put("one")
		b.restart(true)
		if g.elect(b); !b.put("one").Duplicate {
			t.Error("a repeated message was stored twice")
		}
	})
}

func TestReplicatedElectionOpensNoFile(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{MaxAge: 24 * time.Hour})
		a, b, _ := g.found()
		a.addConsumer(jetstream.ConsumerConfig{Durable: "C", AckWait: 24 * time.Hour})
		a.put("one", "two")
		a.expectNext("one", false)
		time.Sleep(g.spec.Config.Duplicates + time.Second) // wait until the message IDs have expired, because until then the leader keeps writing the time to the log
		g.expectEqual(2)
		b.check(b.r.Save())
		time.Sleep(2 * b.e.o.IdleClose)
		g.elect(b)
		b.check(b.r.Save())
		synctest.Wait()
		if n, info := b.e.Stats().OpenStores, b.r.Stream().consumerInfo("C"); n != 0 || info.NumPending != 1 || info.NumAckPending != 1 {
			t.Fatalf("%d open files; consumer %+v", n, info)
		}
	})
}

func TestReplicatedIngest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{})
		a, b, _ := g.found()
		begin := time.Now()
		must(ingestOne(t, a.node, a.r.Stream(), "edge", [16]byte{7}, 1, 3))
		if d := time.Since(begin); d != 0 {
			t.Errorf("the batch waited %v for the local log", d)
		}
		b.join()
		g.expectEqual(3)
		if _, err := ingestOne(t, b.node, b.r.Stream(), "edge", [16]byte{8}, 1, 1); !errors.Is(err, api.ErrClusterNotAvail) {
			t.Errorf("a follower answered %v", err)
		}
	})
}

func TestReplicatedErasure(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{})
		a, _, _ := g.found()
		a.put("one", "a secret text", "three")
		g.expectEqual(3)
		for _, p := range g.peers {
			p.check(p.r.Save())
		}
		must(nextMsg(a.send(apiPrefix+"STREAM.MSG.DELETE.S", `{"seq":2}`), testwait.Patience))
		time.Sleep(time.Minute)
		g.expectEqual(2)
		for i, p := range g.peers {
			if files := filesWith(t, p.dir, []byte("a secret text")); len(files) > 0 || p.erased.Load() != p.r.Saved() {
				t.Errorf("replica %d has the text in %v; its log is erased through %d of %d", i, files, p.erased.Load(), p.r.Saved())
			}
		}
	})
}

func TestReplicatedHandOverTellsClients(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{})
		a, b, _ := g.found()
		ordered := must(a.nc.SubscribeSync("ordered"))
		must(nextMsg(a.send(apiPrefix+"CONSUMER.CREATE.S.O", `{"stream_name":"S","config":{"name":"O","deliver_subject":"ordered",
			"ack_policy":"none","mem_storage":true,"flow_control":true,"idle_heartbeat":5000000000}}`), testwait.Patience))
		a.addConsumer(jetstream.ConsumerConfig{Durable: "C"})
		svc := a.r.Stream().serving()
		must(a.srv.Account().Handle("racing", func(m *broker.Msg) {
			svc.Delivery.Pull("C", m) // the pull request is served only after this handler returns
			a.r.Follow()
			if svc.Delivery.Pull("C", m) {
				t.Error("the resigned service takes a pull request")
			}
		}))
		if m := must(nextMsg(a.send("racing", ""), testwait.Patience)); m.Header.Get("Description") != "Leadership Change" {
			t.Errorf("the pull request got %v", m.Header)
		}
		if m := must(nextMsg(ordered, time.Second)); m.Header.Get("Nats-Last-Consumer") != "1" {
			t.Errorf("the ordered consumer got %v", m.Header)
		}
		g.elect(b)
		g.expectEqual(0)
	})
}

// The leader loses its leadership in the middle of a purge. The client is never told that the purge
// had no effect, and the next leader finishes it.
func TestReplicatedPurgeOutlastsTerm(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{})
		a, b, _ := g.found()
		for range 3 * DefaultSweepSlice {
			a.check(a.nc.Publish("s.a", nil))
		}
		g.isolateLeader()
		answer := a.send(apiPrefix+"STREAM.PURGE.S", `{"filter":"s.a","keep":1}`)
		synctest.Wait()
		a.r.Follow()
		g.cut = false
		g.commit()
		if m, err := nextMsg(answer, time.Minute); err == nil {
			t.Errorf("the purge got %s", m.Data)
		}
		g.elect(b)
		g.expectEqual(1)
	})
}
