package multiraft

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/storage/replication"
)

// trio runs a test on a group of three replicas after one write. Node a leads.
func trio(t *testing.T, test func(t *testing.T, c *cluster, a, b, z *node)) {
	simulate(t, 3, 1, func(t *testing.T, c *cluster) {
		c.create(stream, c.nodes...)
		c.write(stream, 1)
		c.expect(stream, 1)
		test(t, c, c.nodes[0], c.nodes[1], c.nodes[2])
	})
}

func (c *cluster) awaitOtherLeader(n *node) time.Duration {
	c.t.Helper()
	return c.until("another leader", func() bool { r := c.serving(stream); return r != nil && r != n.machine(stream) })
}

func TestNewGroupsShareSyncsAndLeadAtOnce(t *testing.T) {
	simulate(t, 3, 1, func(t *testing.T, c *cluster) {
		start := time.Now()
		var wg sync.WaitGroup
		for id := range ID(20) {
			wg.Go(func() { c.create(id+1, c.nodes...) })
		}
		wg.Wait()
		for id := range ID(20) {
			if c.leader(id+1) != c.nodes[0].machine(id+1) {
				t.Errorf("the first voter does not lead group %d", id+1)
			}
		}
		if took, syncs := time.Since(start), c.nodes[0].host.Load().Health().Syncs; took >= tickInterval || syncs >= 20 {
			t.Errorf("20 groups took %v and %d syncs", took, syncs)
		}
		time.Sleep(time.Second)
		before := c.nodes[0].frames.Load()
		time.Sleep(10 * tickInterval)
		if n := c.nodes[0].frames.Load() - before; n > 40 {
			t.Errorf("an idle leader of 20 groups sent %d frames in 10 ticks", n)
		}
	})
}

func TestLoneWriteTakesOneSyncAndOneFrame(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
		start, frames := time.Now(), a.frames.Load()
		c.write(stream, 1)
		synctest.Wait()
		if took, n := time.Since(start), a.frames.Load()-frames; took != syncTime+2*latency || n != 2 {
			t.Errorf("a write took %v and %d frames", took, n)
		}
	})
}

func TestFollowersApplyLoneWritesTogether(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, _, b, _ *node) {
		calls := make(chan string, 100)
		b.machine(stream).on(func(event string) { calls <- event })
		c.write(stream, 20)
		time.Sleep(tickInterval + 2*latency)
		if n := b.machine(stream).state().Writes; n != 21 || len(calls) > 8 {
			t.Errorf("a beat later the follower has %d writes, from %d calls", n, len(calls))
		}
	})
}

func TestFailOver(t *testing.T) {
	for name, limit := range map[string]time.Duration{"closed": 50 * time.Millisecond, "silent": 650 * time.Millisecond} {
		for behind := range NodeID(3) { // the node whose replica lags; 0 means none
			t.Run(name, func(t *testing.T) {
				trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
					a.cut[behind].Store(true)
					c.write(stream, 1)
					if crash(a); name == "closed" {
						b.host.Load().NodeDown(a.id)
						z.host.Load().NodeDown(a.id)
					}
					if took := c.awaitOtherLeader(a); took > limit {
						t.Errorf("the election took %v", took)
					}
					c.heal()
					a.boot()
					c.expect(stream, 2)
				})
			})
		}
	}
}

func TestDeposedLeaderReturnsTagsAndRefusesReads(t *testing.T) {
	for _, fate := range []replication.Fate{replication.NotTaken, replication.Unknown} {
		trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
			c.isolate(a)
			r := a.machine(stream)
			tag, err := r.propose(replication.Normal, 99, 8)
			c.must(err)
			if _, err := r.read(); !errors.Is(err, replication.ErrNotLeader) {
				t.Errorf("a read without a majority returned %v", err)
			}
			if err := r.g.Commit(); !errors.Is(err, replication.ErrNotLeader) {
				t.Errorf("Commit returned %v", err)
			}
			if fate == replication.NotTaken {
				c.heal()
			}
			if o := <-tag; o.applied || o.fate != fate {
				t.Errorf("the tag came back as %+v, want fate %d", o, fate)
			}
			c.heal()
			c.expect(stream, 1)
		})
	}
}

func TestReadsShareRoundsAndKeepTheirOrder(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
		frames, order := a.frames.Load(), make(chan int, 100)
		for i := range cap(order) {
			a.machine(stream).g.Read(func(err error) {
				if order <- i; err != nil {
					t.Error(err)
				}
			})
		}
		for i := range cap(order) {
			if got := <-order; got != i {
				t.Fatalf("read %d came in place %d", got, i)
			}
		}
		if n := a.frames.Load() - frames; n != 4 {
			t.Errorf("100 reads took %d frames, want two rounds", n)
		}
	})
}

func TestReadsDoNotMultiplyRetries(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, z *node) {
		z.machine(stream).busy.Store(true)
		c.write(stream, 40) // node z refuses the last of these entries, because its state machine is busy
		time.Sleep(3 * tickInterval)
		frames := a.frames.Load()
		for range 20 {
			a.machine(stream).read()
		}
		if n := a.frames.Load() - frames; n > 2*20+4 {
			t.Errorf("20 reads took %d frames", n)
		}
		z.machine(stream).busy.Store(false)
		c.expect(stream, 41)
	})
}

func TestSlowMachineHoldsOnlyItsOwnProposers(t *testing.T) {
	for _, how := range []string{"busy", "stuck"} {
		trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
			c.create(stream+1, c.nodes...)
			r, free := a.machine(stream), make(chan struct{})
			if r.busy.Store(how == "busy"); how == "stuck" {
				r.on(func(string) { <-free })
			}
			var wg sync.WaitGroup
			wg.Go(func() {
				for range 20 {
					if _, err := r.propose(replication.Normal, 5, 1024); err != nil {
						t.Error(err)
					}
				}
			})
			time.Sleep(4 * time.Second) // stay below the time without progress after which the leader would hand the leadership over
			c.write(stream+1, 3)
			_, err := r.propose(replication.Lazy, 6, 8)
			if n := r.g.Backlog(); err != nil || n != 8+1 {
				t.Errorf("%s: the backlog is %d, and a lazy proposal returned %v", how, n, err)
			}
			r.busy.Store(false)
			close(free)
			wg.Wait()
			c.must(r.g.Commit())
			c.expect(stream, 22)
		})
	}
}

func TestLazyAndLargeCommands(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
		tag, err := a.machine(stream).propose(replication.Lazy, 5, 3*maxBatch) // the command is far larger than a segment of the log
		if err != nil || !(<-tag).applied {
			t.Fatalf("not applied: %v", err)
		}
		crash(c.nodes...)
		c.bootAll()
		c.expect(stream, 2)
	})
}

func TestTransferAndHandOver(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
		tag, _ := a.machine(stream).propose(replication.Normal, 5, 8)
		c.must(a.machine(stream).g.Transfer(t.Context(), c.members[stream][2]))
		if !(<-tag).applied || c.leader(stream) != z.machine(stream) {
			t.Fatal("the transfer lost a write or missed its target")
		}
		c.must(a.host.Load().HandOver(t.Context()))
		time.Sleep(tickInterval) // let the other nodes learn that this node is leaving
		c.must(z.host.Load().HandOver(t.Context()))
		if c.leader(stream) != b.machine(stream) {
			t.Fatal("a leaving node leads")
		}
		if err := b.host.Load().HandOver(t.Context()); !errors.Is(err, ErrNoSuccessor) {
			t.Fatalf("the last node's HandOver returned %v", err)
		}
		a.host.Load().Resume()
		c.awaitOtherLeader(b)
		c.expect(stream, 2)

		c.isolate(z)
		z.host.Load().Resume()
		if err := a.machine(stream).g.Transfer(t.Context(), c.members[stream][2]); !errors.Is(err, ErrNoSuccessor) {
			t.Fatalf("a transfer to an unreachable node returned %v", err)
		}
		c.write(stream, 1)
	})
}

func TestSlowDiskHandsOver(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
		a.syncTime.Store(int64(10 * time.Second))
		a.machine(stream).propose(replication.Normal, 5, 8)
		if took := c.awaitOtherLeader(a); took > 2*time.Second || !a.host.Load().Health().Slow {
			t.Errorf("the hand-over took %v", took)
		}
		c.write(stream, 1)
	})
}

func TestSlowDisksStillElect(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
		b.syncTime.Store(int64(4 * time.Second))
		z.syncTime.Store(int64(4 * time.Second))
		crash(a)
		c.write(stream, 1)
	})
}

// inject delivers a message to a node as if another node had sent it.
func (c *cluster) inject(from, to *node, kind pb.MessageType, term uint64) {
	m := &pb.Message{
		Type: &kind, From: new(uint64(c.members[stream][from.id])), To: new(uint64(c.members[stream][to.id])),
		Term: &term, LogTerm: new(term - 1), Index: new(uint64(100)),
	}
	to.host.Load().Receive(from.id, Control, appendMessage([]byte{wireVersion, 0}, stream, 0, m))
}

func TestVoteSurvivesPowerCut(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
		for _, candidate := range []*node{a, b} {
			crash(c.nodes...)
			z.boot()
			c.inject(candidate, z, pb.MsgVote, 9)
			time.Sleep(tickInterval)
		}
		crash(z)
		if ids := c.members[stream]; c.votes[[2]uint64{uint64(ids[2]), 9}] != uint64(ids[0]) {
			t.Error("the first candidate does not have the vote")
		}
	})
}

func TestCandidateLeadsOnlyWithItsTermSynced(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, b, _ *node) {
		b.syncTime.Store(int64(500 * time.Millisecond))
		start := time.Now()
		c.must(a.machine(stream).g.Transfer(t.Context(), c.members[stream][1]))
		if took := time.Since(start); took < 500*time.Millisecond {
			t.Errorf("the candidate led after %v", took)
		}
	})
}

func TestMembersConverge(t *testing.T) {
	simulate(t, 5, 1, func(t *testing.T, c *cluster) {
		n := c.nodes
		c.create(stream, n[0])
		steps := [][][2]*node{
			{{nil, n[1]}, {nil, n[2]}},   // grow from one replica to three
			{{n[0], n[3]}, {n[1], n[4]}}, // move two of the three replicas, including the leader
			{{n[2], nil}, {n[3], nil}},   // shrink from three replicas to one
			{{n[4], n[0]}},               // move the only replica to another node
		}
		for i, step := range steps {
			c.write(stream, 1)
			for _, move := range step {
				c.replace(stream, move[0], move[1])
			}
			if took := c.until("the change", func() bool { return c.settled(stream) }); took > time.Second {
				t.Errorf("step %d took %v", i, took)
			}
			crash(n...) // cut the power of all nodes; the group must restart without its former members
			for _, r := range c.members[stream] {
				n[r.Node()].boot()
			}
			c.expect(stream, uint64(i+1))
			s := c.leader(stream).g.Status()
			same := func(m Member, r ReplicaID) bool { return m.Voter && m.Replica == r }
			if !slices.EqualFunc(s.Members, slices.Sorted(slices.Values(c.members[stream])), same) {
				t.Fatalf("step %d ended with %+v", i, s.Members)
			}
			c.bootAll()
		}
	})
}

func TestReadsOutliveTheLastFollower(t *testing.T) {
	for shift := range 4 {
		trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
			c.replace(stream, b, nil)
			c.replace(stream, z, nil)
			answers := make(chan error, 200)
			time.Sleep(time.Duration(shift) * latency / 2)
			for range cap(answers) {
				a.machine(stream).g.Read(func(err error) { answers <- err })
				time.Sleep(latency / 3)
			}
			c.until("the reads", func() bool { return len(answers) == cap(answers) })
			for range cap(answers) {
				c.must(<-answers)
			}
		})
	}
}

func TestMalformedFramesChangeNothing(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, b, _ *node) {
		ids := c.members[stream]
		frame := appendMessage([]byte{wireVersion, 0}, stream, 0, &pb.Message{
			Type: pb.MsgApp.Enum(), From: new(uint64(ids[1])), To: new(uint64(ids[0])), Term: new(uint64(9)),
			Entries: []*pb.Entry{{Data: []byte("data")}},
		})
		h := a.host.Load()
		for n := range frame {
			h.Receive(b.id, Entries, frame[:n])
		}
		h.Receive(2, Entries, frame) // the frame names a sender replica that is not on the node that it comes from
		frame[0]++
		h.Receive(b.id, Entries, frame)
		c.inject(b, a, pb.MsgProp, 9)
		if s := h.Group(stream).Status(); !s.Serving || s.Term != 2 {
			t.Errorf("the leader has come to %+v", s)
		}
	})
}

func TestHungLeaderHandsOver(t *testing.T) {
	for _, how := range []string{"in Apply", "in a read", "busy with entries", "busy without entries"} {
		t.Run(how, func(t *testing.T) {
			trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
				r, free := a.machine(stream), make(chan struct{})
				resume := sync.OnceFunc(func() { close(free) })
				defer resume()
				b.machine(stream).busy.Store(true)
				switch how {
				case "in Apply":
					r.on(func(string) { <-free })
				case "in a read":
					r.g.Read(func(error) { <-free })
				case "busy with entries":
					r.busy.Store(true)
				default:
					r.on(func(string) { r.busy.Store(true) })
				}
				r.propose(replication.Normal, 5, 8)
				if took := c.awaitOtherLeader(a); took > 6*time.Second || c.leader(stream) != z.machine(stream) {
					t.Errorf("after %v, %v leads", took, c.leader(stream).g.Self())
				}
				c.write(stream, 1)
				r.on(func(string) {})
				r.busy.Store(false)
				b.machine(stream).busy.Store(false)
				resume()
				c.expect(stream, 3)
			})
		})
	}
}

func TestLongWorkEverywhereKeepsTheLeader(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
		for _, n := range c.nodes {
			work := sync.OnceFunc(func() { time.Sleep(8 * time.Second) })
			n.machine(stream).on(func(string) { work() })
		}
		c.write(stream, 1)
		if c.expect(stream, 2); a.machine(stream).serving() != 2 {
			t.Error("the leader has changed")
		}
	})
}

func TestHungDiskHandsOverToLeavingNodes(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
		c.must(errors.Join(b.host.Load().HandOver(t.Context()), z.host.Load().HandOver(t.Context())))
		a.syncTime.Store(int64(20 * time.Second))
		a.machine(stream).propose(replication.Normal, 5, 8)
		if took := c.awaitOtherLeader(a); took > 6*time.Second {
			t.Errorf("the hand-over took %v", took)
		}
	})
}

func TestSlowLinkIsNotFlooded(t *testing.T) {
	t.Run("after a dropped frame", func(t *testing.T) {
		trio(t, func(t *testing.T, c *cluster, _, _, z *node) {
			z.jammed.Store(true)
			c.write(stream, 20)
			if time.Sleep(3 * time.Second); z.offered.Load() > 30<<10 {
				t.Errorf("the leader sent %d KiB for 21 KiB of entries", z.offered.Load()>>10)
			}
			c.heal()
			c.expect(stream, 21)
		})
	})
	t.Run("with probes", func(t *testing.T) {
		trio(t, func(t *testing.T, c *cluster, _, b, z *node) {
			z.jammed.Store(true)
			b.machine(stream).unsaving.Store(true)
			c.must(c.leader(stream).g.Transfer(t.Context(), c.members[stream][1]))
			c.leader(stream).propose(replication.Normal, 5, 512<<10)
			if time.Sleep(3 * time.Second); z.offered.Load() > 4<<20 {
				t.Errorf("the leader sent %d KiB for 512 KiB of entries", z.offered.Load()>>10)
			}
			c.heal()
			c.expect(stream, 2)
		})
	})
}

// Consumers record deliveries and acknowledgements with lazy proposals, which do not start a sync
// themselves. A planned leader change must not lose those proposals, or messages would be
// redelivered.
func TestHandOverKeepsLazyProposals(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
		c.agree(stream)
		_, err := a.machine(stream).propose(replication.Lazy, 5, 8)
		c.must(err)
		c.must(a.machine(stream).g.Transfer(t.Context(), 0))
		c.expect(stream, 2)
	})
}
