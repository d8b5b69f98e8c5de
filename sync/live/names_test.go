package live

import (
	"testing"

	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/linktest"
)

// The node that an edge has left does not notice for a minute. It must not take commands meanwhile.
func TestOlderConnectionGetsNothing(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub(2)
		nodes := r.nodes
		r.device = linktest.Device(t)
		var heard []func() string
		for i := range nodes {
			r.nodes = nodes[i : i+1]
			heard = append(heard, r.client(r.shop("s1").broker).listen("cmd.>", "tills"))
		}
		settle()
		for _, n := range nodes {
			r.client(n.broker).publish("s1.cmd.a", "s1.cmd.a", "s1.cmd.a")
			equal(t, "the older connection", heard[0](), "")
			equal(t, "the newer connection", heard[1](), "cmd.a cmd.a cmd.a")
		}
		if list := nodes[0].live.All(""); len(list) > 0 {
			t.Error("the first node still lists the edge")
		}
	})
}

func TestNamesakeGetsNoCommands(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit(">", "> site-{name}.> no{n}.>"))
		hub := r.client(r.hub(1).broker)
		entries := []plan.Live{{Down: "cmd.>", Prefix: "s1"}, {Down: "ask.>", Prefix: "north"}, {Down: "a", Prefix: "site-s1"}, {Down: "b", Prefix: "no1"}}
		first, second := r.edge("s1", entries...), r.edge("s1", entries...)
		atFirst, atSecond := r.client(first.broker).listen(">", ""), r.client(second.broker).listen(">", "")
		settle()
		hub.publish("s1.cmd.open", "north.ask.stock", "site-s1.a", "no1.b")
		equal(t, "the earlier edge", atFirst(), "cmd.open ask.stock a b")
		equal(t, "the later edge", atSecond(), "ask.stock")
		contains(t, "its status", second.live.Status().Entries[0].Refused, `the name "s1" belongs to the edge "s1"`)

		first.live.Set(&plan.Settings{})
		settle()
		hub.publish("s1.cmd.open")
		equal(t, "once the name is free", atSecond(), "cmd.open")
	})
}

func TestNamesakeOfAnInvitedEdgeLearnsWhy(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.invited = "s1"
		r.rights.Store(new(plan.Rights))
		r.hub(1)
		contains(t, "its status", r.edge("s1", plan.Live{Up: "alarm.>"}).live.Status().Entries[0].Refused, `"s1" belongs to an invited edge`)
	})
}
