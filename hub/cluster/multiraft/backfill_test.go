package multiraft

import (
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"petiole/internal/testkit/simfs"
	"petiole/storage/replication"
)

// absence is a number of writes that exceeds the log's budget several times.
const absence = 400

// absent runs a test on a large state, after z has been off for [absence] writes.
func absent(t *testing.T, test func(t *testing.T, c *cluster, a, b, z *node)) {
	trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
		c.stateSize.Store(1 << 30)
		crash(z) // its log has the first write, but not that write's commit
		c.write(stream, absence)
		time.Sleep(3 * time.Second)
		if a.archived() == 0 || b.archived() == 0 {
			t.Fatalf("the nodes have archived %d and %d files", a.archived(), b.archived())
		}
		test(t, c, a, b, z)
	})
}

func (n *node) archived() int { return len(n.disk.Names(".run")) }

// expectCatchUp starts all nodes. It checks how z catches up, and that the archives go afterwards.
func (c *cluster) expectCatchUp(z *node, writes uint64, snapshots int64) {
	c.t.Helper()
	c.bootAll()
	if c.expect(stream, writes); z.machine(stream).installs.Load() != snapshots {
		c.t.Errorf("the replica has installed %d snapshots, want %d", z.machine(stream).installs.Load(), snapshots)
	}
	for _, n := range c.nodes {
		c.until("an empty archive", func() bool { return n.archived() == 0 && n.host.Load().Health().ArchiveBytes == 0 })
	}
}

// bootSlowly starts z, and returns when a third of its backfill is done.
func (c *cluster) bootSlowly(z *node) {
	z.boot()
	r := z.machine(stream)
	r.on(func(string) { time.Sleep(10 * time.Millisecond) })
	c.until("a part of the backfill", func() bool { return r.state().Writes > absence/3 })
}

func TestBackfillOutlastsLeadersAndRestarts(t *testing.T) {
	absent(t, func(t *testing.T, c *cluster, a, b, z *node) {
		for _, nodes := range [][]*node{{a}, {b}, {a, b}} {
			crash(nodes...)
			for _, n := range nodes {
				n.boot()
			}
			time.Sleep(5 * time.Second)
			c.write(stream, 150)
		}
		g := a.machine(stream).g
		g.do(func() {
			if memory, log := g.store.weight(0, g.last), g.h.wal.Size(); max(memory, log) > 2*g.h.o.Budget {
				t.Errorf("the entries take %d bytes of memory, and %d of the log", memory, log)
			}
		})
		c.expectCatchUp(z, absence+451, 0)
		crash(z)
		c.expectCatchUp(z, absence+451, 0)
	})
}

func TestBackfillShowsProgressAndResumes(t *testing.T) {
	for _, victim := range []string{"receiver", "receiver after a save", "source"} {
		t.Run(victim, func(t *testing.T) {
			absent(t, func(t *testing.T, c *cluster, a, _, z *node) {
				c.bootSlowly(z)
				if s := z.machine(stream).g.Status(); s.Behind == 0 || s.Copy.Done < s.Copy.Total/4 || s.Copy.Done > s.Copy.Total/2 || s.Copy.Total < absence<<10 {
					t.Errorf("after a third the status is %+v", s)
				}
				switch victim {
				case "source": // the other follower must take over, and needs z for a majority
					crash(a)
				case "receiver after a save":
					c.must(z.machine(stream).Save())
					fallthrough
				default:
					crash(z)
					z.boot()
				}
				c.write(stream, 100)
				c.expectCatchUp(z, absence+101, 0)
			})
		})
	}
}

func TestPowerCutWhileArchiving(t *testing.T) {
	for step := range int64(6) {
		t.Run(fmt.Sprint(step), func(t *testing.T) {
			absent(t, func(_ *testing.T, c *cluster, a, b, z *node) {
				var steps atomic.Int64
				cut := make(chan struct{})
				b.disk.SetHook(func(_ simfs.Op, name string) error {
					if strings.HasPrefix(name, "/cluster/archive") && steps.Add(1) == step+1 {
						<-cut
					}
					return nil
				})
				writes := uint64(absence + 1)
				for ; steps.Load() <= step; writes++ {
					c.write(stream, 1)
				}
				dead := b.powerOff()
				close(cut)
				dead.Close()
				b.boot()
				c.write(stream, 150)
				crash(a)
				z.boot()
				c.write(stream, 1)
				c.expectCatchUp(z, writes+151, 0)
			})
		})
	}
}

func TestBackfillMeetsDamage(t *testing.T) {
	flip := func(n *node) { n.disk.Flip(n.disk.Names(".run")[n.archived()/2], 999) }
	for name, k := range map[string]struct {
		harm      func(c *cluster, a, b, z *node)
		snapshots int64
	}{
		"in one archive":   {func(_ *cluster, a, _, _ *node) { flip(a) }, 0},
		"in both archives": {func(_ *cluster, a, b, _ *node) { flip(a); flip(b) }, 1},
		"in the machine":   {func(_ *cluster, _, _, z *node) { z.machine(stream).broken = true }, 1},
		"half-way": {func(c *cluster, _, _, z *node) {
			c.bootSlowly(z)
			r := z.machine(stream)
			r.with(func() { r.broken = true })
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			absent(t, func(_ *testing.T, c *cluster, a, b, z *node) {
				k.harm(c, a, b, z)
				c.expectCatchUp(z, absence+1, k.snapshots)
			})
		})
	}
}

// An archive that is given up does not begin again during the same absence, but does in the next.
func TestArchiveGivesWay(t *testing.T) {
	for name, cause := range map[string]func(*cluster, *node){
		"to a filling disk": func(_ *cluster, n *node) { n.disk.SetCapacity(n.disk.Used() + 1<<20) },
		"to a purge":        func(c *cluster, _ *node) { c.stateSize.Store(100 << 10) },
		"to a snapshot without room": func(_ *cluster, n *node) {
			g := n.machine(stream).g
			g.do(func() { g.awaitRoom(syscall.ENOSPC) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			absent(t, func(t *testing.T, c *cluster, a, b, z *node) {
				cause(c, a)
				cause(c, b)
				c.until("empty archives", func() bool { return a.archived()+b.archived() == 0 })
				c.heal()
				c.stateSize.Store(1 << 30)
				if c.write(stream, absence); a.archived() > 0 {
					t.Error("the node archives useless entries")
				}
				c.expectCatchUp(z, 2*absence+1, 1)
				time.Sleep(time.Minute) // the source's hold ends
				crash(z)
				c.write(stream, absence)
				c.expectCatchUp(z, 3*absence+1, 0)
			})
		})
	}
}

func TestEraseReachesTheArchive(t *testing.T) {
	absent(t, func(t *testing.T, c *cluster, a, b, _ *node) {
		c.writeTelltale()
		c.write(stream, absence)
		c.writeTelltale()
		r := a.machine(stream)
		c.must(r.Save())
		c.must(r.g.Erase(t.Context(), r.Saved()))
		c.write(stream, absence) // the second command leaves the memory
		c.must(b.host.Load().Remove(stream))
		c.must(b.host.Load().Erase(t.Context()))
		crash(a, b)
		for _, n := range []*node{a, b} {
			if name, _ := n.findTelltale(); name != "" {
				t.Errorf("%s still has the command", name)
			}
		}
	})
}

func TestBackfillSkipsWhatADeposedLeaderNeverCommitted(t *testing.T) {
	trio(t, func(_ *testing.T, c *cluster, a, _, _ *node) {
		c.stateSize.Store(1 << 30)
		c.isolate(a)
		a.machine(stream).propose(replication.Normal, telltale, 8)
		c.awaitOtherLeader(a)
		c.write(stream, absence)
		c.heal()
		c.expectCatchUp(a, absence+1, 0)
	})
}

func TestRunMustContinueTheHistory(t *testing.T) {
	log := func(before entryID, terms ...uint64) store {
		s := store{before: before}
		for _, term := range terms {
			s.put(slot{entry: newEntry(entryID{s.last() + 1, term}, 0, nil)})
		}
		return s
	}
	for before, want := range map[entryID]bool{{4, 1}: false, {5, 2}: true, {5, 3}: false, {7, 2}: true, {7, 3}: false, {8, 2}: false} {
		g := &Group{store: log(entryID{4, 1}, 2, 2, 2), applied: 5, appliable: 5}
		if got := g.queueMissed(log(before, 3, 3)); got != want {
			t.Errorf("a run after %v is accepted: %t", before, got)
		}
	}
}

// A machine that is ahead of its log continues the log only directly after a recovery.
func TestRecoveredReplicaResumesItsBackfill(t *testing.T) {
	simulate(t, 3, 1, func(_ *testing.T, c *cluster) {
		z, self := c.nodes[2], NewReplicaID(2)
		c.stateSize.Store(1 << 30)
		c.create(stream, z)
		c.write(stream, 1)
		c.must(z.host.Load().Recover(stream, stream, self))
		z.start(stream)
		c.members[stream] = []ReplicaID{self}
		c.replace(stream, nil, c.nodes[0])
		c.replace(stream, nil, c.nodes[1])
		c.expect(stream, 1)
		time.Sleep(time.Second)
		crash(z)
		c.write(stream, absence)
		c.bootSlowly(z)
		c.must(z.machine(stream).Save())
		last := z.machine(stream).g.Status().Last
		crash(z)
		if z.boot(); z.machine(stream).g.Status().Last != last {
			c.t.Error("the log claims entries that it never had")
		}
		c.expectCatchUp(z, absence+1, 0)
	})
}
