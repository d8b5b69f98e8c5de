package live

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/testwait"
	"petiole/sync/frame"
)

// member is a test node's connection to the other nodes.
type member struct {
	Nodes
	node     *hubNode
	markTime atomic.Int64 // the time that SettleMessages takes first
}

var members sync.Map // *member by *broker.Server

// Join makes a broker's mesh known to the rig. The external test package calls it.
func Join(b *broker.Server, nodes Nodes, serve func(string, func(context.Context, string, []byte) ([]byte, error))) {
	m := &member{Nodes: nodes}
	members.Store(b, m)
	serve(RelayService, func(ctx context.Context, _ string, request []byte) ([]byte, error) {
		return m.node.live.ServeRelay(ctx, request)
	})
}

func nodesOf(b *broker.Server, node *hubNode) Nodes {
	m, ok := members.LoadAndDelete(b)
	if !ok {
		return nil
	}
	m.(*member).node = node
	return m.(*member)
}

// A planned move loses, repeats and reorders nothing, wherever the messages are published.
func TestMoveLosesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub(3)
		e := r.shop("s1")
		r.client(e.broker).listen("cmd.>", "tills") // a group may get its copy through the other node
		streams := []*stream{newStream(e.broker, "alarm.a", r.nodes[2].broker, "s1.alarm.a")}
		for i, n := range r.nodes {
			streams = append(streams, newStream(n.broker, fmt.Sprint("s1.cmd.", i), e.broker, fmt.Sprint("cmd.", i)))
		}
		for moves := range 3 {
			for i, n := range r.nodes {
				if n.live.Link("", "s1") != nil {
					n.link.Move([]string{"quic://" + r.nodes[(i+1)%3].addr}, 1, true)
					break
				}
			}
			testwait.Until(t, "the move", func() bool { return int(e.link.Status().Connects) == moves+2 })
			settle()
		}
		for i, s := range streams {
			equal(t, fmt.Sprint("missing in stream ", i), s.end(t, true), 0)
		}
		st := e.live.Status()
		equal(t, "dropped, or in doubt", fmt.Sprint(st.Dropped, st.AtLeast), "0 false")
		for _, n := range r.nodes {
			equal(t, "in doubt at a node", n.live.Totals().AtLeast, false)
		}
	})
}

func (m *member) SettleMessages(ctx context.Context) error {
	select {
	case <-time.After(time.Duration(m.markTime.Load())):
		return m.Nodes.SettleMessages(ctx)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// A move waits for slow marks. If one never comes, to either node, the counts show "at least".
func TestMoveWithSlowMarks(t *testing.T) {
	for takes, unsure := range map[[2]time.Duration]bool{{time.Second, time.Second}: false, {time.Hour, 0}: true, {0, time.Hour}: true} {
		simulate(t, func(t *testing.T, r *rig) {
			r.hub(2)
			e := r.shop("s1")
			from, to := r.nodes[0], r.nodes[1]
			if from.live.Link("", "s1") == nil {
				from, to = to, from
			}
			from.live.o.Nodes.(*member).markTime.Store(int64(takes[0]))
			to.live.o.Nodes.(*member).markTime.Store(int64(takes[1]))
			commands := newStream(from.broker, "s1.cmd.a", e.broker, "cmd.a")
			from.link.Move([]string{"quic://" + to.addr}, 1, true)
			time.Sleep(holdTime)
			equal(t, "missing", commands.end(t, false), 0)
			equal(t, fmt.Sprint("in doubt after ", takes), to.live.Link("", "s1").status().Entries[1].AtLeast, unsure)
		})
	}
}

// An edge that reconnects to the same node, as it does for another transport, loses nothing. If it does
// not return, both ends count what they have held.
func TestReconnectionLosesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("{name}.> $JS.API.>", "{name}.>"))
		node := r.single()
		e := r.opened("s1", plan.Live{Up: "alarm.>", Prefix: "s1"}, plan.Live{Down: "cmd.>", Prefix: "s1"})
		hub := r.client(node.broker)
		hub.jobs("J")
		jobs := r.client(e.broker).waitForJobs("hub", "J", "_INBOX.a")
		up, down := newStream(e.broker, "alarm.a", node.broker, "s1.alarm.a"), newStream(node.broker, "s1.cmd.a", e.broker, "cmd.a")
		s := e.live.Link().Session()
		s.Leave(time.Minute)
		hub.publish("J.x")
		s.Cancel(&frame.Error{Text: "the edge changes its carrier"})
		time.Sleep(holdTime / 2)
		equal(t, "missing", fmt.Sprint(up.end(t, true), down.end(t, true)), "0 0")
		equal(t, "jobs", hub.pending("J", jobs), 2)

		e.live.Leave(ctx)
		r.must(e.link.Close())
		e.broker.Account().Publish("alarm.a", "", nil, []byte("0"))
		hub.publish("s1.cmd.a")
		time.Sleep(2 * holdTime)
		equal(t, "dropped", fmt.Sprint(e.live.Status().Entries[0].Dropped, node.live.Totals().Dropped), "1 1")
		hub.expect("s1.cmd.a", noResponders)
	})
}

// A link without live traffic takes over no hold, so its own restart does not wait for one.
func TestUnusedLinkLeavesAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub(1)
		e := r.shop("s1")
		e.live.Set(&plan.Settings{})
		s := e.live.Link().Session()
		s.Leave(time.Minute)
		s.Cancel(&frame.Error{Text: "the edge restarts its link"})
		testwait.Until(t, "the next link", func() bool { l := e.live.Link(); return l != nil && l.Session() != s })
		began := time.Now()
		e.live.Suspend(ctx)
		equal(t, "the wait", time.Since(began), 0)
	})
}
