package traffic

import (
	"time"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
	"petiole/sync/frame"
)

// DropMissed is the reason that [CounterTree.LoseMissed] gives.
const DropMissed = "an MQTT message at QoS 1 or 2 came while the other end was away; use `deliver` for subjects that must arrive"

// isAcknowledged reports whether a message was published over MQTT at QoS 1 or 2.
func isAcknowledged(header []byte) bool {
	qos, _ := wire.HeaderValue(header, mqttheader.QoS)
	return string(qos) == "1" || string(qos) == "2"
}

// IsPromised reports whether the link alone carries a message that MQTT has acknowledged. A delivery or an answer
// only repeats the header of such a message. An export does not carry it to the hub's sessions.
func IsPromised(m *broker.LeafMsg, r *Route) bool {
	return len(m.Header) > 0 && (!m.Exported || m.ForSession && !IsState(m, r)) &&
		len(m.To) == 0 && !r.Write && isAcknowledged(m.Header) && !HasPrefix(m.Subject, guard.LinkPrefix)
}

// IsState reports whether a message is a retained one, whose topic's current value follows if it does not
// arrive. No queue group would get that value.
func IsState(m *broker.LeafMsg, r *Route) bool {
	if r.Entry == nil || r.Entry.Owe == nil || len(m.Header) == 0 || len(m.Groups) > 0 || len(m.To) > 0 {
		return false
	}
	retain, _ := wire.HeaderValue(m.Header, mqttheader.Retain)
	return string(retain) == "1"
}

// Abandon is called for a message that will not be sent. It reports whether that is a state which will follow.
// Otherwise a promised message counts as a loss of MQTT.
func (r *Route) Abandon(m *broker.LeafMsg) (follows bool) {
	passing := r.Refused == "" || r.Refused == RefusedAway || r.Refused == RefusedClosed || r.Refused == DropClosed
	promised := IsPromised(m, r)
	follows = passing && IsState(m, r) && (!promised || r.Entry.Owe(m))
	if promised && !follows {
		r.Tally.LoseMQTT()
	}
	return follows
}

// ArrivesPromised is [IsPromised] for the receiver, which must check for sessions if the message is exported.
func ArrivesPromised(f *frame.Message) bool {
	return f.Channel >= FirstEntry && len(f.Shown) == 0 && isAcknowledged(f.Header)
}

// LoseMissed counts a message that an absent peer has missed for good.
func (t *CounterTree) LoseMissed() {
	t.LoseMQTT()
	t.Drop(DropMissed, time.Now())
}
