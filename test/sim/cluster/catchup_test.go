package cluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/simnet"
	"petiole/node/ops/admin"
)

// The stream BULK is larger than the logs, so its entries are archived. It has a limit, message IDs and a
// consumer.
const (
	bulkMessage = 8 << 10
	bulkLimit   = 500
)

// bulkScenario runs trouble on three nodes with a full stream BULK, and then compares the replicas.
func bulkScenario(t *testing.T, trouble func(w *world, leader, second, third *machine)) {
	eachSeed(t, 1, func(seed uint64) counts {
		return simulate(t, plan{seed: seed, nodes: 3, fewestReplicas: 3}, func(w *world) {
			w.await("the stream BULK", func(c *client) error {
				return errors.Join(
					c.call("STREAM.CREATE.BULK", streamConfig("BULK", object{"max_msgs": bulkLimit, "compression": "none"}), nil),
					c.call("CONSUMER.CREATE.BULK.C", object{"stream_name": "BULK", "config": object{"durable_name": "C", "ack_policy": "explicit"}}, nil))
			})
			w.publishBulk(bulkLimit)
			w.awaitBulk()
			m := w.byRole("BULK")
			trouble(w, m[0], m[1], m[2])
			w.heal()
			w.awaitBulk()
			w.await("the end of BULK", func(c *client) error { return c.call("STREAM.DELETE.BULK", nil, nil) })
			w.check()
		})
	})
}

func (w *world) publishBulk(n int) {
	first := w.tick()
	w.await("publishing", func(c *client) error {
		for ; n > 0; n-- {
			id := wire.AppendHeader(nil, "Nats-Msg-Id", fmt.Sprint(first, "-", n))
			answer, err := c.request(message{subject: fmt.Sprint("BULK.", n%7), header: id, data: make([]byte, bulkMessage)})
			if err = errors.Join(err, answer.decode(nil)); err != nil {
				return err
			}
			if time.Sleep(10 * time.Millisecond); n%50 == 0 {
				c.fetch("BULK", "C")
			}
		}
		return nil
	})
}

// bulk returns what the node's status says about its own replica of BULK, and about the cluster.
func (m *machine) bulk() (admin.Replica, admin.Replication) {
	st := m.proc.node.Cluster.Status(m.w.t.Context())
	for _, g := range st.Streams {
		if i := slices.IndexFunc(g.Replicas, func(r admin.Replica) bool { return r.Node == m.name }); g.Name == "BULK" && i >= 0 {
			return g.Replicas[i], st
		}
	}
	return admin.Replica{}, st
}

// awaitBulk waits until the replicas are equal, no archive is left, and no node reports a problem.
func (w *world) awaitBulk() {
	w.await("equal replicas of BULK", func(*client) error {
		sums := map[[32]byte]bool{}
		for _, m := range w.machines {
			if r, st := m.bulk(); r.State != admin.ReplicaCurrent || st.Log.ArchiveBytes > 0 || len(st.Troubles) > 0 {
				return fmt.Errorf("%+v, %+v, %v", r, st.Log, st.Troubles)
			}
			for _, r := range m.proc.engine.AllReplicated() {
				if r.Spec().Config.Name == "BULK" {
					_, sum, err := r.Digest()
					w.must("hash BULK", err)
					sums[sum] = true
				}
			}
		}
		if len(sums) != 1 {
			return errors.New("they differ")
		}
		return nil
	})
}

// returnSlowly starts a node behind slow lines, and waits until it has copied the given bytes.
func (m *machine) returnSlowly(rate int, copied uint64) {
	m.heal()
	for _, other := range m.w.machines {
		m.w.net.SetLine(other.name, m.name, simnet.Line{Rate: rate})
	}
	m.w.await("a copy in progress", func(*client) error {
		if r, _ := m.bulk(); r.CopyBytes == 0 || r.Copied < copied {
			return fmt.Errorf("%+v", r)
		}
		return nil
	})
}

// A node misses several times what the logs hold, while the others lose power. It loses power again
// while it catches up, and still keeps its file.
func TestAbsentNodeKeepsItsFile(t *testing.T) {
	bulkScenario(t, func(w *world, leader, second, absent *machine) {
		snapshot := fmt.Sprintf(`%s" group=%d`, snapshotLine, absent.proc.node.Cluster.State().Stream(accounts.Global, "BULK").Group)
		absent.powerCut()
		for _, m := range []*machine{leader, second} {
			w.publishBulk(bulkLimit / 3)
			w.cutWhileWriting(m)
			m.heal()
		}
		absent.returnSlowly(1<<20, 200<<10)
		w.cutWhileWriting(absent)
		absent.heal()
		w.publishBulk(20)
		w.awaitBulk()
		if w.logged(snapshot) > 0 || w.logged(backfillLine) == 0 {
			w.violate("BULK took %d backfills and %d snapshots", w.logged(backfillLine), w.logged(snapshot))
		}
	})
}

// A node misses more than the stream holds, and needs a snapshot. Its source pauses for longer than routes wait.
func TestPausedSourceContinuesItsCopy(t *testing.T) {
	bulkScenario(t, func(w *world, leader, _, absent *machine) {
		absent.stop()
		w.publishBulk(3 * bulkLimit / 2)
		absent.returnSlowly(128<<10, 0)
		time.Sleep(5 * time.Second) // the copy gets under way
		leader.pause()
		time.Sleep(20 * time.Second) // the route may take another 10 s to return
		leader.heal()
		time.Sleep(15 * time.Second)
		r, st := absent.bulk()
		if r.CopyBytes == 0 || !slices.ContainsFunc(st.Troubles, func(t admin.Trouble) bool { return t.Code == health.ReplicaBehind }) {
			w.violate("after the pause the status has %+v and %v", r, st.Troubles)
		}
		w.awaitBulk()
		// Only BULK counts, because the copy of a small stream turns to another source at once.
		if w.logged(fmt.Sprintf(`err="group %d: `, absent.proc.node.Cluster.State().Stream(accounts.Global, "BULK").Group)) > 0 {
			w.violate("the copy has begun again")
		}
	})
}

// The source of a snapshot loses power, which closes no connection. It returns before the receiver gives it up for
// its silence.
func TestRebootedSourceEndsItsCopy(t *testing.T) {
	bulkScenario(t, func(w *world, leader, _, absent *machine) {
		absent.stop()
		w.publishBulk(3 * bulkLimit / 2)
		absent.returnSlowly(512<<10, 0)
		time.Sleep(2 * time.Second) // the receiver now only reads, so it provokes no reset
		leader.powerCut()
		leader.heal()
		w.awaitBulk()
	})
}
