package multiraft

import (
	"testing"
	"time"
)

// overload holds back the node's timers and frames: briefly at first, and then three times for longer than the silence
// that makes a node count as down.
func (n *node) overload() {
	n.starved.Store(true)
	for _, ms := range []int{350, 1500, 1500, 1500} {
		nextTimer := time.Now().Truncate(tickInterval).Add(tickInterval)
		time.Sleep(time.Until(nextTimer) - time.Millisecond)
		n.paused.Store(true)
		time.Sleep(time.Duration(ms) * time.Millisecond)
		n.paused.Store(false)
		n.c.write(stream, 1)
		time.Sleep(tickInterval) // the held frames arrive
	}
}

func TestOverloadKeepsTheLeader(t *testing.T) {
	for i, name := range []string{"of the leader", "of a follower"} {
		t.Run(name, func(t *testing.T) {
			trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
				term := a.machine(stream).serving()
				c.nodes[i].overload()
				if now := a.machine(stream).serving(); now != term {
					t.Errorf("the leader serves term %d, want %d", now, term)
				}
			})
		})
	}
}

func TestFailOverAfterOverload(t *testing.T) {
	for _, tc := range []struct {
		name        string
		calm, limit time.Duration
	}{
		{"at once", 0, 3 * time.Second},
		{"when it is forgotten", overloadMemory + time.Second, 650 * time.Millisecond},
	} {
		t.Run(tc.name, func(t *testing.T) {
			trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
				a.overload()
				time.Sleep(tc.calm)
				crash(a)
				if took := c.awaitOtherLeader(a); took > tc.limit {
					t.Errorf("the election took %v, want at most %v", took, tc.limit)
				}
			})
		})
	}
}
