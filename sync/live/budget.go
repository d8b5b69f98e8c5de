package live

import (
	"encoding/json"
	"sync/atomic"

	"petiole/internal/broker"
	"petiole/internal/jetstream/api"
	"petiole/sync/carrier"
	"petiole/sync/live/traffic"
)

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
	if l.lanes.WhyOverBudget(r.Urgency) == "" {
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
	case l.lanes.StopsBulk() && l.createsEphemeral(op, m):
		e := *api.ErrInsufficientResources
		e.Description = refusedConsumer
		data, _ = json.Marshal(&api.Response{Error: &e}) // cannot fail: only strings and numbers
	case l.lanes.WhyOverBudget(r.Urgency) != "":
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
