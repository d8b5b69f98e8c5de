package multiraft

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/internal/testkit/simfs"
)

// Node z's disk goes back to an older state, so z loses entries that it has acknowledged to a, and
// helps to elect b. Then a returns with a log that conflicts with b's. Node a's replica must stop.
func TestDivergedReplicaStops(t *testing.T) {
	for name, later := range map[string]int{"the new log is shorter": 1, "the new log is longer": 30} {
		t.Run(name, func(t *testing.T) {
			trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
				c.agree(stream)
				crash(b)
				older := simfs.New(1)
				for _, name := range z.segments() {
					older.SetContents(name, z.disk.Contents(name))
				}
				c.write(stream, 10)
				a.close()
				crash(z)
				z.disk = older
				c.forked.Store(true)
				b.boot()
				z.boot()
				c.write(stream, later)
				for range 2 { // the replica stays diverged across restarts
					a.boot()
					c.until("the verdict", func() bool {
						return a.machine(stream).g.Status().Diverged &&
							slices.ContainsFunc(c.leader(stream).g.Status().Members, func(m Member) bool { return m.Diverged && !m.Current })
					})
					if a.machine(stream).installs.Load() > 0 {
						t.Error("the other history is overwritten")
					}
					a.close()
				}
			})
		})
	}
}

// A follower of an older version does not detect that its log has diverged from the leader's. If
// both logs end in the same term, the leader can tell only because the follower's log is longer
// than its own.
func TestAnswerBeyondTheLogProvesDivergence(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, b, z *node) {
		c.agree(stream)
		crash(b)
		leader, follower := a.machine(stream).g, z.machine(stream).g
		st := leader.Status()
		answer := &pb.Message{Type: pb.MsgAppResp.Enum(), From: new(uint64(follower.self)), To: new(uint64(leader.self)), Term: &st.Term, Index: new(st.Last + 5)}
		a.host.Load().Receive(z.id, Control, appendMessage([]byte{wireVersion, 0}, stream, 0, answer))
		a.machine(stream).propose(0, 7, 8)
		if time.Sleep(3 * time.Second); leader.Status().Commit != st.Commit || !follower.Status().Diverged {
			t.Errorf("the leader has %+v, the follower %+v", leader.Status(), follower.Status())
		}
	})
}
