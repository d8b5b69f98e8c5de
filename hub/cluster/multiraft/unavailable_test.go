package multiraft

import (
	"testing"

	"petiole/storage/replication"
)

func TestUnavailableMachineNeedsNoSnapshot(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
		r := a.machine(stream)
		r.unavailable.Store(true)
		r.propose(replication.Normal, 5, 8)
		c.awaitOtherLeader(a)
		c.write(stream, 3)
		r.unavailable.Store(false)
		if c.expect(stream, 5); r.installs.Load() != 0 {
			t.Error("the machine got a snapshot")
		}
	})
}

func TestUnavailableLeaderHandsOverWithoutEntries(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
		r := a.machine(stream)
		r.busy.Store(true)
		a.host.Load().Group(stream).Unavailable()
		c.awaitOtherLeader(a)
		c.write(stream, 3)
		r.busy.Store(false)
		if c.expect(stream, 4); r.installs.Load() != 0 {
			t.Error("the machine got a snapshot")
		}
	})
}
