package domain

import (
	"encoding/json"
	"sync/atomic"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

// Limits on the acknowledgements that pass a used-up budget on one connection.
const (
	FirstAcks       = 32 // for the deliveries of earlier connections
	AcksPerDelivery = 4  // a worker may also report progress
	maxAcks         = 1000
	maxAckSize      = 256 // bytes of header and data
)

// ackAllowance counts towards those limits.
type ackAllowance struct{ deliveries, passed atomic.Int64 }

// ExemptAck gives an acknowledgement high priority while the budget is used up. Otherwise the consumer
// would deliver a finished job again.
func (p *Peer) ExemptAck(m *broker.LeafMsg, r *traffic.Route) {
	if r.Refused != "" || r.Channel != traffic.ChannelAnswer || r.Urgency != transport.UrgencyLive || len(m.Header)+len(m.Data) > maxAckSize {
		return
	}
	if _, reply, _ := traffic.SplitTag(m.Target()[r.Strip:]); !r.Ack && !traffic.HasPrefix(reply, ackPrefix) {
		return
	}
	if !p.stops(r.Urgency) {
		p.acks.passed.Store(0)
		return
	}
	if passed := p.acks.passed.Add(1); passed <= min(FirstAcks+AcksPerDelivery*p.acks.deliveries.Load(), maxAcks) {
		r.Urgency = transport.UrgencyLiveHigh
	}
}

// RefuseOverBudget answers a client's request to the peer's JetStream with an error if the monthly budget
// stops it, and reports whether it has.
//
// While deliveries stop, so do heartbeats. Watchers, mirrors and sources then replace their consumers every
// few seconds, which would use up the rest of the month. They try again after "insufficient resources".
func (p *Peer) RefuseOverBudget(m *broker.LeafMsg, r *traffic.Route) bool {
	var hdr, data []byte
	switch op := m.Target()[r.Strip:]; {
	case p.stops(transport.UrgencyBulk) && p.createsEphemeral(op, m):
		e := *api.ErrInsufficientResources
		e.Description = RefusedConsumer
		data, _ = json.Marshal(&api.Response{Error: &e}) // cannot fail: only strings and numbers
	case p.stops(r.Urgency):
		hdr, data = Refusal(op, refusedBudget)
	default:
		return false
	}
	p.link.Leaf().Account().PublishBytes(m.Reply, nil, hdr, data)
	return true
}

// createsEphemeral reports whether the request op creates an ephemeral consumer for the bulk lane.
func (p *Peer) createsEphemeral(op []byte, m *broker.LeafMsg) bool {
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
	return c.Durable == "" && (c.To == "" || IsInbox(c.To) || p.isOwnInbox(c.To, m.Reply))
}

// stops reports whether the monthly budget stops the messages of that urgency.
func (p *Peer) stops(u transport.Urgency) bool { return p.s.Window().Limits().Stopped.Has(u) }
