package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/hub/cluster/mover"
	"petiole/internal/base/health"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

func pair(t *testing.T, script func(r *regions, n, s *machine)) {
	acrossRegions(t, plan{}, []int{1, 1}, func(r *regions) { script(r, r.machines[0], r.machines[1]) })
}

// cutAfter moves SALES to south, and cuts the gateway after a step.
func (r *regions) cutAfter(step string) {
	cut := r.after(step, r.cutBoth)
	r.must("move", r.edit(r.sales.config, south))
	cut()
}

func (r *regions) cancel() error { return r.call(north, "STREAM.CANCEL_MOVE.SALES", nil, nil) }

func TestMoveIsCancelledDuringACut(t *testing.T) {
	for _, step := range []string{"accepted", "halt"} {
		pair(t, func(r *regions, n, s *machine) {
			r.refused("cancel", r.cancel(), api.ErrStreamMoveNotInProgress, "")
			r.cutAfter(step)
			r.must("cancel", r.cancel())
			r.must("edit", r.call(north, "STREAM.UPDATE.SALES", r.sales.config, nil))
			time.Sleep(time.Minute)
			r.awaitTrouble(south, health.MoveWaits, "north sends nothing") // and keeps its copy
			n.powerCut()
			r.heal()
			r.audit(north)
			r.must("move again", r.edit(r.sales.config, south))
			if r.audit(south); len(r.recorded()) > 0 {
				r.violate("events: %v", r.recorded())
			}
		})
	}
}

func TestMoveRefusesChanges(t *testing.T) {
	pair(t, func(r *regions, n, s *machine) {
		r.cutAfter("accepted")
		var info api.StreamInfo
		r.must("info", r.call(north, "STREAM.INFO.SALES", nil, &info))
		if d := info.Cluster.Desired; d == nil || d.Name != south || len(d.Replicas) != 1 || d.Replicas[0].Name != s.name {
			r.violate("desired: %+v", d)
		}
		ctx := context.Background()
		for what, err := range map[string]error{
			"edit":        r.call(north, "STREAM.UPDATE.SALES", r.sales.config, nil),
			"move":        r.edit(r.sales.config, south),
			"delete":      r.call(north, "STREAM.DELETE.SALES", nil, nil),
			"erase":       r.call(north, "STREAM.MSG.DELETE.SALES", object{"seq": 1}, nil),
			"drain north": n.proc.node.Cluster.Drain(ctx, n.name, true),
			"drain south": s.proc.node.Cluster.Drain(ctx, s.name, true),
		} {
			r.refused(what, err, api.ErrStreamMoveInProgress, "cancel-move SALES")
		}
		r.refused("recover", s.proc.node.Cluster.Recover(ctx, broker.GlobalAccount, "SALES"), api.ErrRaftGeneral, "hub recover --take SALES")
		time.Sleep(time.Minute)
		r.awaitTrouble(north, health.MoveWaits, "cancel-move SALES")
		r.refused("create", r.call(south, "STREAM.CREATE.SALES", r.sales.config, nil), api.ErrStreamNameExist, "")
		r.heal()
		r.audit(south)
	})
}

func TestMoveIsRefused(t *testing.T) {
	acrossRegions(t, plan{}, []int{3, 1, 1}, func(r *regions) {
		ram, big, twin := streamConfig("RAM", object{"storage": "memory", "num_replicas": 1}), streamConfig("BIG", nil), streamConfig("TWIN", object{"num_replicas": 1})
		r.addStream(ram)
		r.addStream(big)
		r.refused("memory", r.edit(ram, south), api.ErrRaftGeneral, "in the memory of one node")
		r.refused("too few nodes", r.edit(big, south), api.ErrClusterNoPeers, "")
		r.refused("unknown", r.edit(big, "west"), api.ErrClusterNoPeers, `"west" is not connected`)
		big["max_msgs"] = 5
		r.refused("two changes", r.edit(big, south), api.ErrRaftGeneral, "only its placement")

		r.net.Partition(names(r.in(north)), names(r.in(east)))
		r.until("the cut", func() bool {
			return !slices.ContainsFunc(r.in(north), func(m *machine) bool { return m.proc.node.Gateway.Complete() })
		})
		r.refused("a third cluster", r.edit(r.sales.config, south), api.ErrClusterNoPeers, `"east" is not connected`)
		r.addStream(twin)
		r.must("create a twin", r.call(east, "STREAM.CREATE.TWIN", twin, nil))
		r.heal()
		r.until("the gateways", func() bool {
			return !slices.ContainsFunc(r.machines, func(m *machine) bool { return !m.proc.node.Gateway.Complete() })
		})
		r.refused("conflict", r.edit(twin, south), api.ErrRaftGeneral, "east has a stream of that name")
		r.must("delete the twin", r.call(east, "STREAM.DELETE.TWIN", nil, nil))
		r.must("move", r.edit(twin, south))
		if r.awaitHome("TWIN", south); len(r.recorded()) > 0 {
			r.violate("events: %v", r.recorded())
		}
	})
}

func TestMoveHasNoWriterBetweenGiveAndTake(t *testing.T) {
	pair(t, func(r *regions, n, s *machine) {
		r.cutAfter("give")
		r.refused("cancel", r.cancel(), api.ErrRaftGeneral, "move it back")
		c := r.clientIn(n)
		defer c.close()
		m, err := c.request(message{subject: "SALES.a"})
		r.refused("publish", cmp.Or(err, m.decode(nil)), api.ErrClusterNotAvail, "")
		fmt.Fprint(c.conn, "PUB SALES.a 0\r\n\r\n")
		r.awaitTrouble(north, health.MoveHalted, "hub recover --take SALES")
		r.watch(70*time.Second, 0)
		if got := r.recorded(); len(got) != 1 || got[0].Code != health.MoveDropped {
			r.violate("events: %v", got)
		}
		r.heal()
		r.audit(south)
		m, err = c.request(message{subject: "$JS.API.HELD.SALES.SALES.a"}) // only servers hold publishes
		if cmp.Or(err, m.decode(nil)) == nil {
			r.violate("a client has published under another subject: %s", m.data)
		}
	})
}

// fails waits until the move has ended with a reason, and SALES is whole in north.
func (r *regions) fails(reason string) {
	r.until("the failure", func() bool { return r.recorded().Has(health.MoveFailed) })
	if text := r.recorded()[0].Text; !strings.Contains(text, reason) {
		r.violate("the check says: %s", text)
	}
	r.trap.Store(nil)
	r.slowLine(0)
	r.heal()
	r.awaitHome("SALES", north)
}

func TestMoveEndsAtAFullDisk(t *testing.T) {
	pair(t, func(r *regions, n, s *machine) {
		r.after("accepted", s.disk.Fill)
		r.must("move", r.edit(r.sales.config, south))
		r.fails("make room")
		r.must("move again", r.edit(r.sales.config, south))
		r.audit(south)
	})
}

func TestMoveEndsAfterFiveHalts(t *testing.T) {
	pair(t, func(r *regions, n, s *machine) {
		r.trap.Store(new(func(step string) {
			if step == "halt" {
				r.cutBoth()
			} else {
				r.net.Heal()
			}
		}))
		stop := r.startTraffic()
		defer stop()
		r.must("move", r.edit(r.sales.config, south))
		r.until("two halts", func() bool { return r.logged("step=resume") == 2 })
		stop()
		r.fails("in 5 attempts")
		r.audit(north)
	})
}

func TestMoveEndsIfWritesOutrunIt(t *testing.T) {
	pair(t, func(r *regions, n, s *machine) {
		r.sales.config["max_msgs"] = 2
		r.must("edit", r.call(north, "STREAM.UPDATE.SALES", r.sales.config, nil))
		r.after("accepted", func() { r.slowLine(1100 * time.Millisecond) })
		r.must("move", r.edit(r.sales.config, south))
		c := r.clientIn(n)
		defer c.close()
		for end := time.Now().Add(time.Minute); len(r.recorded()) == 0 && time.Now().Before(end); time.Sleep(40 * time.Millisecond) {
			began := time.Now()
			m, err := c.request(message{subject: "SALES.a", data: make([]byte, 48<<10)})
			if r.must("publish", cmp.Or(err, m.decode(nil))); time.Since(began) > 200*time.Millisecond {
				r.violate("a publisher has waited %v", time.Since(began))
			}
		}
		r.fails("outrun 3 snapshots")
	})
}

// overrule does what `hub recover --take --force` or `--discard --force` does.
func overrule(plan func(context.Context, accounts.StreamID) (*mover.Recovery, error)) error {
	r, err := plan(context.Background(), keyOf("SALES"))
	if err != nil {
		return err
	}
	return r.Run(context.Background())
}

// discardKept checks that a returning node keeps its copy without serving it, and then removes that copy.
func (r *regions) discardKept(m *machine) {
	r.awaitTrouble(m.cluster, health.ReplicaStopped, "hub recover --discard SALES")
	m.stop()
	m.heal()
	r.watch(5*time.Second, 1)
	r.refused("move onto it", r.edit(r.sales.config, m.cluster), api.ErrRaftGeneral, "keeps an old copy")
	r.must("discard", overrule(m.proc.node.Mover.PlanDiscard))
}

func TestMoveIsTakenByTheSurvivor(t *testing.T) {
	for _, c := range []struct{ step, survivor, lost string }{{"give", north, south}, {"take", north, south}, {"give", south, north}} {
		pair(t, func(r *regions, _, _ *machine) {
			survivor, lost := r.in(c.survivor)[0], r.in(c.lost)[0]
			take := func(*client) error { return overrule(survivor.proc.node.Mover.PlanTake) }
			r.refused("take", take(nil), api.ErrRaftGeneral, "in no move")
			r.cutAfter(c.step)
			r.refused("take", take(nil), api.ErrRaftGeneral, "is connected")
			lost.powerCut()
			r.await("taking", take)
			r.await("publishing", r.sales.publish)
			r.heal()
			if c.step == "take" || c.lost == north {
				r.discardKept(lost)
			}
			r.audit(c.survivor)
			r.must("move", r.edit(r.sales.config, c.lost))
			r.audit(c.lost)
		})
	}
}

func TestMoveFencesARestoredSource(t *testing.T) {
	for _, during := range []bool{false, true} {
		pair(t, func(r *regions, n, s *machine) {
			if during {
				r.cutAfter("accepted")
			}
			n.stop()
			backup, err := n.disk.Image()
			r.must("back up", err)
			if r.heal(); !during {
				r.awaitWell()
				r.must("move", r.edit(r.sales.config, south))
			}
			r.audit(south)
			n.powerCut()
			n.putBack(backup)
			n.heal()
			r.discardKept(n)
			r.audit(south)
		})
	}
}

// The source keeps its replica until the target serves.
func TestMoveOutlastsTheLossOfAllCopies(t *testing.T) {
	acrossRegions(t, plan{}, []int{1, 3}, func(r *regions) {
		r.cutAfter("give")
		for _, m := range r.in(south) {
			if m.proc.node.Cluster.CopyOf(keyOf("SALES")) != nil {
				m.wipe()
			}
		}
		r.heal()
		r.until("the take", func() bool { return r.logged("step=take") > 0 })
		r.watch(10*time.Second, 0)
		take := func(*client) error { return overrule(r.machines[0].proc.node.Mover.PlanTake) }
		r.refused("take", take(nil), api.ErrRaftGeneral, "turn all its nodes off")
		for _, m := range r.in(south) {
			m.kill()
		}
		r.await("taking", take)
		r.heal()
		r.until("the fence", func() bool { return r.logged("step=supersede") > 0 })
		r.must("catch up", r.in(south)[0].proc.node.Cluster.Sync(context.Background()))
		r.must("discard", overrule(r.in(south)[0].proc.node.Mover.PlanDiscard))
		r.audit(north)
	})
}

// A node may start with a saved meta state from before the take, and with a log from after it.
func TestMoveOutlastsAnOldMetaState(t *testing.T) {
	acrossRegions(t, plan{}, []int{3, 3}, func(r *regions) {
		r.cutAfter("accepted")
		time.Sleep(2500 * time.Millisecond) // the nodes save the arrival
		left := r.after("leave", func() { r.in(south)[0].proc.end(true) })
		r.heal()
		left()
		r.in(south)[0].powerCut()
		r.heal()
		r.audit(south)
	})
}
