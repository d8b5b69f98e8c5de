package consumer

import (
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

// With ack policy "flow_control", the response to a flow control request acknowledges all
// deliveries up to the stream sequence that it names. Mirrors and sources read work queues and
// interest streams this way.

// flowAckDelay is the longest time between a delivery and the flow control request that asks the
// client to acknowledge it.
const flowAckDelay = int64(100 * time.Millisecond)

// acksAll reports whether an acknowledgement also covers all earlier messages.
func (m *Machine) acksAll() bool {
	return m.cfg.AckPolicy == api.AckAll || m.cfg.AckPolicy == api.AckFlowControl
}

// needsFlowAck reports whether a consumer with ack policy "flow_control" has to send a flow control
// request. That is the case if it has a subscriber and unacknowledged deliveries, and no request is
// outstanding.
func (m *Machine) needsFlowAck() bool {
	return m.cfg.AckPolicy == api.AckFlowControl && m.active && m.fcID == "" && len(m.pend) > 0
}

// flowDelivered is called after each delivery, and decides when to send a flow control request. It
// sends one when the unacknowledged messages reach half of max_ack_pending, so that deliveries
// continue while the client stores that half.
func (m *Machine) flowDelivered(now int64) {
	switch {
	case !m.needsFlowAck():
	case 2*len(m.pend) >= m.cfg.MaxAckPending:
		m.askFlow()
	case len(m.pend) == 1:
		m.fcAt = now + flowAckDelay
	}
}

// flowAck acknowledges the deliveries through seq. After a consumer reset, seq may lie beyond the
// last delivery.
func (m *Machine) flowAck(now int64, seq uint64) {
	if m.cfg.AckPolicy == api.AckFlowControl {
		m.ack(command.KindConsumerAck, now, min(seq, m.lastS), "")
		m.fcAt = now + flowAckDelay
	}
}

func validateFlowAck(cfg *api.ConsumerConfig) *api.Error {
	switch {
	case cfg.AckPolicy != api.AckFlowControl:
	case !cfg.Push():
		return api.ErrConsumerAckFCRequiresPush
	case !cfg.FlowControl:
		return api.ErrConsumerAckFCRequiresFC
	case cfg.Heartbeat != time.Second && !cfg.Sourcing:
		return invalid("flow control ack policy heartbeat needs to be 1s")
	case cfg.MaxAckPending <= 0:
		return api.ErrConsumerAckFCRequiresMaxAckPending
	case cfg.AckWait != 0 || len(cfg.BackOff) > 0:
		return api.ErrConsumerAckFCRequiresNoAckWait
	case cfg.MaxDeliver > 0:
		return api.ErrConsumerAckFCRequiresNoMaxDeliver
	}
	return nil
}

// feedsCopy reports whether a mirror or a source reads the consumer, which its user may have created.
func (m *Machine) feedsCopy() bool { return m.cfg.ForCopy() || m.cfg.AckPolicy == api.AckFlowControl }

// interrupt sends a mirror or a source a heartbeat that shows a gap in the consumer's sequences.
// The receiver then replaces the consumer at once, instead of waiting for missed heartbeats.
func (m *Machine) interrupt() {
	if m.active && m.cfg.FlowControl && m.feedsCopy() {
		m.dseq++
		m.heartbeat(m.cfg.DeliverSubject)
		m.dseq--
	}
}
