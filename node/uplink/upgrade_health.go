package uplink

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
	"petiole/node/ops/upgrader"
	"petiole/sync/imports"
	"petiole/sync/transfer"
)

// backlogAge is the age from which waiting messages are a backlog. A busy stream always has younger ones.
const backlogAge = 5 * time.Second

// Health names the parts as the predecessor does, because a trial compares them with its fallback's.
// Those that the hub, the budget, a schedule or an import's room holds back are no faults, because the fallback would wait too.
func (e upgradedEdge) Health() (h upgrader.Health) {
	add := func(part string, failing, held bool) {
		switch {
		case !failing:
			h.Working = append(h.Working, part)
		case held:
			h.Held = append(h.Held, part)
		default:
			h.Faults = append(h.Faults, part)
		}
	}
	st, l := e.node.Status(), e.link.Load()
	faulty := map[health.Object]bool{}
	for _, c := range st.Conditions.With(health.Trial) {
		faulty[c.Object] = true
	}
	for _, c := range st.Conditions {
		if c.Code == health.PortConfined {
			h.Confined = "listener " + c.Object.Name
		}
	}
	cutOff := l != nil && l.meter.Fleet().StopsBulk() || e.plans.changedOnTrial.Load() // a copy of the hub's stream then names no cause
	add("storing messages", faulty[health.Object{}], false)
	d := st.JetStream.Damage
	h.Damaged = d.Repairs+d.LostMsgs+d.Consumers+d.LostRecords+d.Positions > 0 // a quarantined stream is a fault of its own
	for _, name := range slices.Sorted(maps.Keys(st.Listen)) {
		add("listener "+name, false, false)
	}
	if st.HTTPError != "" { // another program has the port of http_default
		add("listener http", true, true)
	}
	for _, entry := range e.node.Config().LinkSettings().Live {
		add("live "+entry.String(), false, false)
	}
	for _, s := range st.JetStream.Streams {
		add("stream "+s.Label(), faulty[s.Object("")], false)
		for _, c := range s.Copies {
			add(c.Kind+" "+c.Origin+" of stream "+s.Label(), faulty[s.Object(c.Origin)], imports.HeldBack(c.Cause) || c.External && cutOff)
		}
	}
	for _, im := range st.Imports {
		add("import "+im.Stream, im.Error != "", imports.HeldBack(im.Cause) || im.Paused != "") // without a link it has no condition, and does not work either
	}
	if st.LeafNodes != nil {
		for i := range st.LeafNodes.Remotes {
			add(fmt.Sprintf("remote %d of leafnodes", i+1), faulty[admin.RemoteObject(i)], false)
		}
	}
	if st.Hub == nil { // the link restarts
		return h
	}
	h.Linked = st.Hub.Connected
	for _, x := range st.Hub.Exports {
		stuck := x.Failing || h.Linked && !x.Active && x.LagMsgs > 0 && x.Paused == ""
		add("export "+x.Label()+" to "+x.To, stuck || x.Retired, x.HubRefuses || x.Retired) // a retired one may end at any time
		if e.inMemory(x) && x.LagMsgs > 0 && (x.LagAge > backlogAge || x.Paused != "" || x.Failing) {
			h.MemoryBacklog = x.Label()
		}
	}
	return h
}

func (e upgradedEdge) inMemory(x transfer.ExportStatus) bool {
	s, found := e.node.Engine.StreamOf(cmp.Or(x.Account, broker.GlobalAccount), x.Stream)
	return found && s.SharedConfig().Storage == api.MemoryStorage
}

// waiting returns a memory stream that has a message for the hub which is older than age, or "".
func (e upgradedEdge) waiting(age time.Duration) string {
	if l := e.link.Load(); l != nil {
		for _, x := range l.Status().Exports {
			if x.LagMsgs > 0 && (age == 0 || x.LagAge >= age) && e.inMemory(x) {
				return x.Label()
			}
		}
	}
	return ""
}

// pollUntil returns when done reports true, or ctx ends.
func pollUntil(ctx context.Context, done func() bool) {
	for ctx.Err() == nil && !done() {
		retry.Sleep(ctx, 100*time.Millisecond)
	}
}

func (e upgradedEdge) Flush(ctx context.Context) (backlog string) {
	begun := time.Now()
	pollUntil(ctx, func() bool { return e.waiting(time.Since(begun)) == "" })
	return e.waiting(time.Since(begun))
}

// settleTime lets the last messages of disconnected clients reach their streams.
const settleTime = 100 * time.Millisecond

func (e upgradedEdge) Drain(ctx context.Context) (backlog string) {
	l := e.link.Load()
	if l == nil || !slices.ContainsFunc(l.Status().Exports, e.inMemory) {
		return ""
	}
	e.node.DisconnectClients(ctx)
	time.Sleep(settleTime)
	pollUntil(ctx, func() bool { return e.node.Broker.Sockets() == 0 && e.waiting(0) == "" })
	return e.waiting(0)
}
