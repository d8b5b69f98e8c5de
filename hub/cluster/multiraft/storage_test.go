package multiraft

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/testkit/simfs"
	"petiole/storage/replication"
)

const telltale = 0x1badc0de5ec2e7aa

func (c *cluster) writeTelltale() {
	if tag, err := c.leader(stream).propose(replication.Normal, telltale, 8); err != nil || !(<-tag).applied {
		c.t.Fatalf("not applied: %v", err)
	}
}

func (n *node) findTelltale() (name string, offset int64) {
	return n.find(binary.LittleEndian.AppendUint64(nil, telltale))
}

// find returns the file that contains data, and the offset.
func (n *node) find(data []byte) (name string, offset int64) {
	for _, name := range n.disk.Names("") {
		if i := bytes.Index(n.disk.Contents(name), data); i >= 0 {
			return name, int64(i)
		}
	}
	return "", 0
}

func (n *node) lost(id ID) bool {
	g := n.host.Load().Group(id)
	return g == nil || g.Status().Lost
}

func (n *node) segments() []string {
	return slices.DeleteFunc(n.disk.Names(""), func(name string) bool { return !strings.HasSuffix(name, ".wal") })
}

func TestAcknowledgedWritesSurvivePowerCuts(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, _, _, _ *node) {
		for i := range uint64(8) {
			c.write(stream, 10)
			acknowledged, copies := c.leader(stream).state().Index, 0
			crash(c.nodes...)
			for _, n := range c.nodes {
				c.isolate(n)
				n.boot()
				g := n.machine(stream).g
				g.do(func() {
					if g.store.last() >= acknowledged {
						copies++
					}
				})
			}
			if copies < 2 {
				t.Fatalf("%d of 3 disks have entry %d", copies, acknowledged)
			}
			c.heal()
			c.expect(stream, 11+10*i)
		}
	})
}

func TestNoReplicaPinsTheLog(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
		const idle, unsaved, stuck = stream + 1, stream + 2, stream + 3
		c.create(idle, a)
		c.create(unsaved, a)
		c.create(stuck, a, z)
		a.machine(unsaved).unsaving.Store(true)
		c.write(idle, 2)
		c.write(stuck, 1)
		crash(z)
		a.machine(stuck).propose(replication.Normal, 5, 8)
		for i := range uint64(6) {
			c.write(unsaved, 1) // trimming copies the older entries to the log's end, after this one
			c.write(stream, 40)
			if i > 2 {
				a.close()
				a.boot()
				a.machine(unsaved).unsaving.Store(true)
				c.expect(unsaved, i+1)
			}
		}
		time.Sleep(time.Second)
		if h := a.host.Load(); h.Health().LogBytes > h.o.Budget {
			t.Errorf("the log has %d bytes", h.Health().LogBytes)
		}
		crash(a, b)
		c.bootAll()
		for id, writes := range map[ID]uint64{stream: 241, idle: 2, unsaved: 6, stuck: 2} {
			c.expect(id, writes)
		}
	})
}

func TestEntryLargerThanASegmentDoesNotPinTheLog(t *testing.T) {
	simulate(t, 1, 1, func(t *testing.T, c *cluster) {
		a := c.nodes[0]
		c.create(stream, a)
		c.create(stream+1, a)
		c.leader(stream + 1).unsaving.Store(true)
		c.leader(stream+1).propose(replication.Normal, 5, 20<<10)
		c.write(stream, 200)
		time.Sleep(time.Second)
		if h := a.host.Load(); h.Health().LogBytes > h.o.Budget+40<<10 {
			t.Errorf("the log has %d bytes", h.Health().LogBytes)
		}
		crash(a)
		a.boot()
		c.expect(stream+1, 1)
	})
}

func TestFollowerCatchesUpFromSavedEntries(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
		crash(z)
		c.write(stream, 10)
		a.machine(stream).Save()
		b.machine(stream).Save()
		time.Sleep(5 * time.Second)
		crash(a, b)
		c.bootAll()
		if c.expect(stream, 11); z.machine(stream).installs.Load() != 0 {
			t.Error("the follower took a snapshot")
		}
	})
}

// The leader's machine has saved an entry whose commit its log has not recorded. Raft can commit that entry
// again only with a follower that first needs the leader's snapshot.
func TestRestartedLeaderShipsBeforeItCommits(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
		crash(z)
		c.write(stream, 300)
		time.Sleep(5 * time.Second)
		c.write(stream, 1)
		c.must(a.machine(stream).Save())
		crash(a, b)
		a.boot()
		if s := a.machine(stream).g.Status(); s.Applied <= s.Commit {
			t.Fatalf("the machine is not ahead of the commit index: %+v", s)
		}
		z.boot()
		c.until("the snapshot", func() bool { return z.machine(stream).installs.Load() > 0 })
		c.write(stream, 1)
		b.boot()
		c.expect(stream, 303)
	})
}

func TestPowerCutDuringSnapshot(t *testing.T) {
	for _, moment := range []string{"ship", "receive", "install", "installed"} {
		for _, joins := range []bool{false, true} {
			t.Run(moment, func(t *testing.T) {
				trio(t, func(t *testing.T, c *cluster, a, _, z *node) {
					c.isolate(z)
					if c.write(stream, 100); joins {
						c.replace(stream, z, z)
					}
					time.Sleep(3 * time.Second)
					reached := make(chan struct{}, 8)
					for _, n := range []*node{a, z} {
						n.machine(stream).on(func(event string) {
							if event == moment {
								reached <- struct{}{}
								time.Sleep(time.Second)
							}
						})
					}
					c.heal()
					c.until("the snapshot", func() bool { return len(reached) > 0 })
					crash(a, z)
					c.bootAll()
					c.write(stream, 1)
					c.expect(stream, 102)
				})
			})
		}
	}
}

func TestSlowSnapshotKeepsItsEntries(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, z *node) {
		a.machine(stream).on(func(event string) {
			if event == "ship" {
				time.Sleep(10 * time.Second)
			}
		})
		c.replace(stream, z, z)
		c.write(stream, 150) // write more than Options.Budget
		if took := c.until("the replica", func() bool { return c.settled(stream) }); took > 11*time.Second {
			t.Errorf("the replica took %v, more than one snapshot", took)
		}
		c.expect(stream, 151)
	})
}

func TestSnapshotOutlastsFastPublishers(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, _, _, z *node) {
		for _, n := range c.nodes {
			n.machine(stream).on(func(event string) {
				if event == "ship" {
					time.Sleep(4 * time.Second)
				}
			})
		}
		c.replace(stream, z, z)
		for start := time.Now(); !c.settled(stream); c.write(stream, 1) {
			if time.Since(start) > 11*time.Second {
				t.Fatal("two snapshots were not enough")
			}
		}
	})
}

func TestDamagedMachine(t *testing.T) {
	t.Run("leader", func(t *testing.T) {
		trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
			r := a.machine(stream)
			r.with(func() { r.broken = true })
			r.propose(replication.Normal, 5, 8)
			c.awaitOtherLeader(a)
			c.expect(stream, 2)
		})
	})
	t.Run("has the only complete log", func(t *testing.T) {
		trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
			crash(z)
			c.write(stream, 3)
			crash(a, b)
			b.machine(stream).broken = true
			b.boot()
			z.boot()
			c.write(stream, 1)
			a.boot()
			c.expect(stream, 5)
		})
	})
	t.Run("is the only voter", func(t *testing.T) {
		simulate(t, 3, 1, func(_ *testing.T, c *cluster) {
			a, b, z := c.nodes[0], c.nodes[1], c.nodes[2]
			c.create(stream, a)
			c.write(stream, 1)
			c.isolate(z) // z cannot catch up, so the membership change stays incomplete and b remains a learner
			c.replace(stream, nil, z)
			c.replace(stream, nil, b)
			c.until("the learner", func() bool { return b.machine(stream).installs.Load() > 0 })
			a.machine(stream).g.Damaged(errBroken)
			c.until("the repair", func() bool { return a.machine(stream).installs.Load() > 0 })
			c.write(stream, 1)
			c.heal()
			c.expect(stream, 2)
		})
	})
	t.Run("again during the repair", func(t *testing.T) {
		trio(t, func(_ *testing.T, c *cluster, _, _, z *node) {
			r := z.machine(stream)
			r.on(func(event string) {
				if event == "installed" && r.installs.Load() == 1 {
					r.with(func() { r.broken = true })
					r.g.Damaged(errBroken)
				}
			})
			r.g.Damaged(errBroken)
			c.until("the second repair", func() bool { return r.installs.Load() == 2 })
			c.expect(stream, 1)
		})
	})
	t.Run("went back in time", func(t *testing.T) {
		trio(t, func(t *testing.T, c *cluster, _, _, z *node) {
			c.write(stream, 100)
			z.close()
			z.machine(stream).saved = state{}
			z.boot()
			c.expect(stream, 101)
		})
	})
}

func TestLostReplicaNeverVotesAgain(t *testing.T) {
	damages := map[string]func(n *node){
		"record": func(n *node) { name, at := n.findTelltale(); n.disk.Flip(name, 8*at) },
		"batch":  func(n *node) { name, at := n.findTelltale(); n.disk.Scramble(name, at&^511, 512) },
		"backup": func(n *node) { n.disk.SetContents("/cluster/"+RestoredFile, nil) },
	}
	for name, damage := range damages {
		for later := range 2 {
			t.Run(name, func(t *testing.T) {
				trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
					c.create(stream+1, b)
					c.write(stream+1, 1)
					crash(z)
					c.writeTelltale()
					c.write(stream, later)
					crash(a)
					b.close()
					damage(b)
					for range 2 {
						b.boot()
						z.boot()
						if time.Sleep(5 * time.Second); c.serving(stream) != nil {
							t.Fatal("a replica leads without an acknowledged write")
						}
						if !b.lost(stream) || b.lost(stream+1) != (name == "backup") {
							t.Fatalf("the node has %+v", b.host.Load().Replicas())
						}
						crash(b, z)
					}
					c.bootAll()
					c.until("the leader to know", func() bool {
						return slices.ContainsFunc(c.leader(stream).g.Status().Members, func(m Member) bool { return m.Lost })
					})
					c.replace(stream, b, b)
					c.agree(stream)
					crash(b)
					b.boot()
					c.expect(stream, uint64(2+later))
				})
			})
		}
	}
}

func TestVanishedReplicaCostsTheMetaReplica(t *testing.T) {
	for later := range 2 {
		trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
			c.create(Meta, a)
			c.write(Meta, 1)
			self := NewReplicaID(a.id)
			c.must(a.host.Load().Join(stream+1, self))
			c.write(Meta, later)
			a.close()
			name, at := a.find(appendUints(nil, uint64(self)))
			a.disk.Flip(name, 8*at)
			for range 2 {
				if a.boot(); !a.lost(Meta) || a.lost(stream) {
					t.Errorf("the node has %+v", a.host.Load().Replicas())
				}
				crash(a)
			}
		})
	}
}

func TestOlderCopyOfTheDiskIsNoticed(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, _, _, z *node) {
		older := simfs.New(1)
		for _, name := range z.segments() {
			older.SetContents(name, z.disk.Contents(name))
		}
		c.write(stream, 2)
		c.agree(stream)
		z.close()
		z.disk = older
		if z.boot(); z.lost(stream) {
			t.Fatal("the copy is not whole")
		}
		c.until("the verdict", func() bool { return z.lost(stream) })
		z.close()
		if z.boot(); !z.lost(stream) {
			t.Error("a restart forgot the verdict")
		}
	})
}

func TestRecover(t *testing.T) {
	for name, writes := range map[string]uint64{"whole": 5, "same group": 5, "gap": 1, "gap below the saved state": 5} {
		t.Run(name, func(t *testing.T) {
			trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
				c.writeTelltale()
				c.write(stream, 1)
				c.replace(stream, z, z)
				c.agree(stream)
				c.write(stream, 2)
				crash(b, z)
				if a.close(); strings.HasPrefix(name, "gap") {
					file, at := a.findTelltale()
					a.disk.Flip(file, 8*at)
				}
				if name == "gap below the saved state" {
					a.machine(stream).Save()
				}
				a.boot()
				to, self := stream+1, NewReplicaID(a.id)
				if name == "same group" {
					to = stream
				}
				for range 2 {
					c.must(a.host.Load().Recover(stream, to, self))
				}
				a.machines.Store(to, a.machine(stream))
				c.members[to] = []ReplicaID{self}
				crash(a)
				a.boot()
				if got := a.host.Load().Replicas(); !slices.Equal(got, []Known{{to, self, false}}) {
					t.Fatalf("the node has %+v", got)
				}
				if c.expect(to, writes); c.leader(to).serving() < recoveryLead {
					t.Error("the former members' terms can overtake the survivor's")
				}
				b.boot()
				c.replace(to, nil, b)
				c.write(to, 1)
				c.expect(to, writes+1)
			})
		})
	}
}

func TestCreateAndRemove(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
		h, ids, other := a.host.Load(), c.members[stream], NewReplicaID(a.id)
		c.must(h.Create(stream, ids[0], ids, 1))
		if err := h.Create(stream, other, []ReplicaID{other}, 1); !errors.Is(err, ErrExists) {
			t.Errorf("a second replica: %v", err)
		}
		if h.Create(stream+1, other, ids, 1) == nil {
			t.Error("a founder need not be a voter")
		}
		if c.create(stream+3, a); c.leader(stream+3).serving() != 2*recoveryLead+2 {
			t.Error("a stream's third life has no head start")
		}
		c.must(errors.Join(h.Remove(stream), h.Remove(stream+3)))
		if _, err := a.machine(stream).read(); !errors.Is(err, replication.ErrNotLeader) {
			t.Errorf("a read after Remove returned %v", err)
		}
		crash(a)
		if a.boot(); len(a.host.Load().Replicas()) != 0 {
			t.Error("the replica is back")
		}
	})
}

func TestErase(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, z *node) {
		c.create(stream+1, a)
		c.write(stream, 80) // write enough for the log to recycle its segment files
		c.write(stream+1, 2)
		a.machine(stream + 1).unsaving.Store(true)
		c.isolate(z)
		c.writeTelltale()
		c.write(stream, 10)
		r := a.machine(stream)
		r.Save()
		if name, _ := a.findTelltale(); name == "" {
			t.Fatal("no file has the command")
		}
		c.must(r.g.Erase(t.Context(), r.Saved()))
		c.heal()
		if c.expect(stream, 92); z.machine(stream).installs.Load() != 0 {
			t.Error("erasing cost a follower a snapshot")
		}
		crash(a)
		if name, _ := a.findTelltale(); name != "" {
			t.Errorf("%s still has the command", name)
		}
		a.boot()
		c.expect(stream+1, 2)
	})
}

func TestFullDisks(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, b, _ *node) {
		writes := uint64(1)
		fill := func(n *node) {
			n.disk.SetCapacity(1)
			n.machine(stream).unsaving.Store(true)
			for ; !n.host.Load().Health().Full; writes++ {
				c.write(stream, 1)
				time.Sleep(time.Second)
			}
		}
		fill(a)
		c.awaitOtherLeader(a)
		fill(b)
		if _, err := c.leader(stream).propose(replication.Normal, 5, 8); !errors.Is(err, replication.ErrNoRoom) {
			t.Fatalf("%+v and %+v: %v", a.host.Load().Health(), b.host.Load().Health(), err)
		}
		if tag, err := c.leader(stream).propose(replication.Urgent, 5, 8); err != nil || !(<-tag).applied {
			t.Fatalf("an urgent command was not applied: %v", err)
		}
		// Once the state machines can save again, the log is trimmed and reuses its emergency
		// reserve, so urgent commands keep succeeding on a full disk.
		a.machine(stream).unsaving.Store(false)
		b.machine(stream).unsaving.Store(false)
		for range 100 {
			tag, _ := c.leader(stream).propose(replication.Urgent, 5, 1024)
			c.until("an urgent command", func() bool { return len(tag) > 0 })
		}
		c.heal()
		time.Sleep(2 * time.Second)
		c.write(stream, 1)
		c.expect(stream, writes+102)
	})
}

// A snapshot makes the entries obsolete that wait for space in a full log. They must not delay its
// record, without which the log cannot be trimmed.
func TestSnapshotOvertakesEntriesWithoutRoom(t *testing.T) {
	trio(t, func(_ *testing.T, c *cluster, _, _, z *node) {
		m, writes := z.machine(stream), uint64(1)
		z.disk.SetCapacity(1)
		m.unsaving.Store(true)
		m.full.Store(true)
		for waiting := 0; waiting < 50; writes++ {
			c.write(stream, 1)
			m.g.do(func() { waiting = len(m.g.unwritten) })
		}
		c.isolate(z)
		c.write(stream, 300)
		time.Sleep(5 * time.Second)
		m.full.Store(false)
		for _, n := range c.nodes {
			n.cut[z.id].Store(false)
			z.cut[n.id].Store(false)
		}
		c.expect(stream, writes+300)
		crash(z)
		c.heal()
		c.bootAll()
		c.write(stream, 1)
		c.expect(stream, writes+301)
	})
}

// The leader offers no snapshot while it has the entries. A follower that has no room for them must ask.
func TestFollowerWithoutRoomAsksForSnapshot(t *testing.T) {
	trio(t, func(_ *testing.T, c *cluster, _, _, z *node) {
		m, writes := z.machine(stream), uint64(1)
		z.disk.SetCapacity(1)
		m.unsaving.Store(true)
		m.full.Store(true)
		for waiting := 0; waiting < 3; writes++ {
			c.write(stream, 1)
			time.Sleep(time.Second)
			m.g.do(func() { waiting = len(m.g.unwritten) })
		}
		m.full.Store(false)
		c.expect(stream, writes)
	})
}

// The log is full, so the record of an installed snapshot cannot be written yet. If damage makes
// the replica install an older snapshot meanwhile, there is a gap between its state machine and its
// log. No entry may be skipped.
func TestMachineBehindTheLogSkipsNothing(t *testing.T) {
	trio(t, func(_ *testing.T, c *cluster, _, _, z *node) {
		old := c.agree(stream)
		c.write(stream, 300)
		c.agree(stream)
		m := z.machine(stream)
		g := m.g
		c.until("the log to be trimmed", func() (trimmed bool) {
			g.do(func() { trimmed = g.store.before.index > old.Index && !g.saving })
			return trimmed
		})
		m.with(func() { m.live, m.saved = old, old })
		g.do(func() { g.applied = old.Index })
		c.write(stream, 1)
		c.expect(stream, 302)
	})
}
