package live

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/base/subject/transform"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
)

// Headers give the peer no subject beyond its entries, at either end. The publisher gets the reason.
func TestHeadersStayWithinTheEntries(t *testing.T) {
	const stored = `"seq":`
	cases := []struct {
		want   string
		header []string
	}{
		{"Nats-Schedule-Source needs", []string{"Nats-Schedule", "@every 1h", "Nats-Schedule-Target", "open.b", "Nats-Schedule-Source", "hr.pay"}},
		{"Nats-Schedule-Target needs", []string{"Nats-Schedule", "@every 1h", "Nats-Schedule-Target", "hr.bonus"}},
		{"Nats-Scheduler needs", []string{"Nats-Schedule-Next", "purge", "Nats-Scheduler", "hr.job"}},
		{"sees them", []string{"Nats-Expected-Last-Subject-Sequence", "9", "Nats-Expected-Last-Subject-Sequence-Subject", "hr.pay"}},
		{"purges a stream", []string{"Nats-Rollup", "all"}},
		{stored, []string{"Nats-Schedule", "@every 1h", "Nats-Schedule-Target", "open.b"}},
		{stored, []string{"Nats-Rollup", "sub"}},
	}
	for _, entry := range []plan.Live{{Down: "open.>"}, {Up: "open.>"}} {
		simulate(t, func(t *testing.T, r *rig) {
			r.rights.Store(permit("open.>", "open.>"))
			node, e := r.single(), r.edge("s1", entry)
			from, to := r.client(node.broker), r.client(e.broker)
			if entry.IsUp() {
				from, to = to, from
			}
			s := must(to.js("").CreateStream(ctx, jetstream.StreamConfig{Name: "S", Subjects: []string{"hr.>", "open.a", "open.b"}, AllowRollup: true, AllowMsgSchedules: true}))
			must(to.js("").Publish(ctx, "hr.pay", nil))
			to.serve("open.door", "", "subscriber")
			settle()
			for _, c := range cases {
				contains(t, entry.String(), from.ask("open.a", "", c.header...), c.want)
			}
			equal(t, "stored", count(s), 2)
			equal(t, "dropped", e.live.Status().Dropped+node.live.Totals().Dropped, 5)
			if !entry.IsUp() {
				equal(t, "without a stream", from.ask("open.door", "", "Nats-Rollup", "all"), "subscriber open.door")
				e.live.Set(&plan.Settings{Live: []plan.Live{entry}, Manage: true})
				settle()
				contains(t, "with manage", from.ask("open.a", "", "Nats-Rollup", "all"), stored)
			}
		})
	}
}

// An edge's right for a queue group gives its other subscribers nothing.
func TestRightOfOneGroup(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(&plan.Rights{Subscribe: plan.Permission{Allow: []string{"jobs.> workers"}}})
		hub, shop := r.client(r.hub(1).broker), r.client(r.edge("s1", plan.Live{Down: "jobs.>"}).broker)
		plain, worker := shop.listen("jobs.>", ""), shop.listen("jobs.>", "workers")
		settle()
		hub.publish("jobs.1")
		equal(t, "the worker", worker(), "jobs.1")
		equal(t, "the plain subscriber", plain(), "")
		contains(t, "a broadcast", r.edge("s2", plan.Live{Broadcast: "jobs.>"}).live.Status().Entries[0].Refused, "only a queue group")
	})
}

// A mapping at the hub leads an edge to no subject that is denied to it.
func TestMappingKeepsDenials(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(&plan.Rights{Publish: plan.Permission{Allow: []string{"old.>"}, Deny: []string{"new.admin"}}})
		node := r.hubOf(r.newBroker(broker.Options{Mappings: []transform.Mapping{{Source: "old.>", Destinations: []transform.Destination{{Subject: "new.>", Weight: 100}}}}}))
		got := r.client(node.broker).listen("new.>", "")
		r.client(r.edge("s1", plan.Live{Up: "old.>"}).broker).publish("old.admin", "old.sale")
		equal(t, "at the hub", got(), "new.sale")
		equal(t, "dropped", node.live.Totals().Dropped, 1)
	})
}

// An edge that was handed one job gets no more without the right to pull, wherever the consumer runs.
func TestNextWithALongAckNeedsTheRight(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.CONSUMER.MSG.NEXT.J.own $JS.leaf.API.CONSUMER.MSG.NEXT.J.far", "job"))
		node := r.hub(1)
		hub, shop := r.client(node.broker), r.client(r.edge("s1", plan.Live{Down: "job"}).broker)
		must(shop.Subscribe("job", func(m *nats.Msg) { r.must(m.Respond(m.Data)) }))
		acks := hub.listen("$JS.ACK.>", "")
		settle()
		for _, c := range []struct {
			consumer, ack string
			arrives       bool
		}{
			{"leaf.HASH.J.own", "+ACK", true},
			{"leaf.HASH.J.own", "+NXT 5", false},
			{"leaf.HASH.J.far", "+NXT 5", true},
			{"_.HASH.J.own", "+NXT 5", true},
			{"_.HASH.J.far", "+NXT 5", false},
		} {
			node.broker.Account().Publish("job", "$JS.ACK."+c.consumer+".1.1.1.0.0", nil, []byte(c.ack))
			equal(t, c.ack+" for "+c.consumer, acks() != "", c.arrives)
		}
	})
}

// The hub does not learn very long permissions. A job that it sends to a member who may not read it is counted.
func TestJobForADeniedMemberIsCounted(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("", "job.>"))
		var deny []string
		for i := range 70 {
			deny = append(deny, fmt.Sprint("job.m", i))
		}
		hub := r.client(r.hub(1).broker)
		r.edgeUser = &broker.User{Name: "guest", Password: "a", Permissions: &broker.Permissions{Subscribe: broker.SubjectPermission{Deny: deny}}}
		e := r.edge("s1", plan.Live{Down: "job.>"})
		got := r.client(e.broker).listen("job.>", "w")
		settle()
		hub.publish("job.m1", "job.open", "job.m2")
		equal(t, "the member", got(), "job.open")
		equal(t, "dropped", e.live.Status().Dropped, 2)
		equal(t, "the reason", e.live.Status().DropReason, dropGroupDenied)
	})
}
