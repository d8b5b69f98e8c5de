package live

import (
	"cmp"
	"encoding/json"
	"sync/atomic"
	"time"

	"petiole/internal/broker"
	"petiole/internal/jetstream/api"
	"petiole/sync/carrier"
	"petiole/sync/live/traffic"
)

const dropNoRoom = "it is larger than the rest of the link's monthly budget; raise `monthly`, or give the entry `priority: high`"

// budgetUrgency returns the urgency by which the monthly budget treats a lane. Objects only borrow the
// urgency of high priority.
func budgetUrgency(u carrier.Urgency) carrier.Urgency {
	if u == traffic.ObjectUrgency {
		return carrier.UrgencyBulk
	}
	return u
}

// admit passes the writer's batch through the window's gate, and reports whether the budget has room for it.
// It never waits for the budget, because that may take weeks. Deliveries are parked instead, and
// other messages are dropped.
func (w *writer) admit() bool {
	l, ln := w.l, w.ln
	size := wireSize(w.batch)
	if ln.out.Begin(size) == nil {
		return true
	}
	ln.out.End()
	reason := l.whyNoRoom(ln.urgency)
	l.mu.Lock()
	now := time.Now()
	dropped := w.batch[:0]
	for _, m := range w.batch {
		if ln.urgency == carrier.UrgencyBulk && !m.route.Write {
			l.park(m, size, now)
		} else {
			ln.drop(m, reason, now)
			dropped = append(dropped, m)
		}
	}
	if len(ln.lost) > 0 { // the rest of an object must not cross without these chunks
		for _, m := range ln.extract(func(m *queued) bool { return ln.lost.has(m.msg.Target(), m.msg.Data) }) {
			ln.drop(m, reason, now)
			dropped = append(dropped, m)
		}
	}
	l.mu.Unlock()
	for _, m := range dropped {
		if m.route.Write {
			l.failWrite(&m, reason)
		}
	}
	clear(w.batch)
	return false
}

// whyNoRoom returns why the gate has refused a batch of a lane. The bulk lane drops only writes.
func (l *Link) whyNoRoom(u carrier.Urgency) string {
	switch {
	case u == traffic.ObjectUrgency:
		return cmp.Or(l.whyOverBudget(u), dropObjectNoRoom)
	case u != carrier.UrgencyBulk:
		return cmp.Or(l.whyOverBudget(u), dropNoRoom)
	case l.stopsBulk():
		return refusedStopped
	}
	return refusedNoRoom
}

// stopsBulk reports whether the monthly budget stops deliveries and writes to imports.
func (l *Link) stopsBulk() bool { return l.s.Window().Limits().Stopped.Has(carrier.UrgencyBulk) }

// Limits on the acknowledgements that pass a used-up budget on one connection.
const (
	firstAcks       = 32 // for the deliveries of earlier connections
	acksPerDelivery = 4  // a worker may also report progress
	maxAcks         = 1000
	maxAckSize      = 256 // bytes of header and data
)

// ackAllowance counts towards those limits.
type ackAllowance struct{ deliveries, passed atomic.Int64 }

// exemptAck gives an acknowledgement high priority while the budget is used up. Otherwise the consumer
// would deliver a finished job again.
func (l *Link) exemptAck(m *broker.LeafMsg, r *traffic.Route) {
	if r.Refused != "" || r.Channel != traffic.ChannelAnswer || r.Urgency != carrier.UrgencyLive || len(m.Header)+len(m.Data) > maxAckSize {
		return
	}
	if _, reply, _ := traffic.SplitTag(m.Target()[r.Strip:]); !r.Ack && !traffic.HasPrefix(reply, ackPrefix) {
		return
	}
	if l.whyOverBudget(r.Urgency) == "" {
		l.acks.passed.Store(0)
		return
	}
	if passed := l.acks.passed.Add(1); passed <= min(firstAcks+acksPerDelivery*l.acks.deliveries.Load(), maxAcks) {
		r.Urgency = carrier.UrgencyLiveHigh
	}
}

// refuseOverBudget answers a client's request to the peer's JetStream with an error if the monthly budget
// stops it, and reports whether it has.
//
// While deliveries stop, so do heartbeats. Watchers, mirrors and sources then replace their consumers every
// few seconds, which would use up the rest of the month. They try again after "insufficient resources".
func (l *Link) refuseOverBudget(m *broker.LeafMsg, r *traffic.Route) bool {
	var hdr, data []byte
	switch op := m.Target()[r.Strip:]; {
	case l.stopsBulk() && l.createsEphemeral(op, m):
		e := *api.ErrInsufficientResources
		e.Description = refusedConsumer
		data, _ = json.Marshal(&api.Response{Error: &e}) // cannot fail: only strings and numbers
	case l.whyOverBudget(r.Urgency) != "":
		hdr, data = refusal(op, refusedBudget)
	default:
		return false
	}
	l.Leaf().Account().PublishBytes(m.Reply, nil, hdr, data)
	return true
}

// createsEphemeral reports whether the request op creates an ephemeral consumer for the bulk lane.
func (l *Link) createsEphemeral(op []byte, m *broker.LeafMsg) bool {
	var req struct {
		Config struct {
			Durable string `json:"durable_name"`
			To      string `json:"deliver_subject"`
		} `json:"config"`
	}
	if !createsConsumer(op) || json.Unmarshal(m.Data, &req) != nil {
		return false
	}
	c := req.Config
	return c.Durable == "" && (c.To == "" || isInbox(c.To) || l.isOwnInbox(c.To, m.Reply))
}

// wireSize returns an upper bound for the bytes of a batch on the wire.
func wireSize(batch []queued) (size int) {
	for i := range batch {
		m := &batch[i]
		size += m.msg.Size() + queuedOverhead + len(m.pack.wire) // the overhead covers lengths and the reply's tag
		for _, group := range m.msg.Groups {
			size += len(group) + 2
		}
		if m.route.Entry == nil {
			size += wireMargin
		}
	}
	return size + size/256
}

// wireMargin bounds the bytes that a message of JetStream gains on the wire, such as a wrapped deliver subject.
const wireMargin = 96
