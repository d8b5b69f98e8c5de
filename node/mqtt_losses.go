package node

import (
	"cmp"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/mqtt"
)

// The journal counts the acknowledged MQTT messages that this node has dropped, with an event for each cause.

func mqttEvent(l fleet.MQTTLoss) health.Condition {
	return health.Condition{
		Code: health.MQTTLost, Object: health.Object{Type: "cause", Name: l.Cause},
		Count: l.Msgs, AtLeast: l.AtLeast, Last: fleet.Second(l.Last),
	}
}

// sumMQTT sums the losses of MQTT among a journal's events. It returns nil if there are none.
func sumMQTT(events health.List) (sum *fleet.MQTTLoss) {
	for _, c := range events.Events(health.MQTTLost) {
		sum = cmp.Or(sum, &fleet.MQTTLoss{})
		*sum = fleet.MQTTLoss{Msgs: sum.Msgs + c.Count, AtLeast: sum.AtLeast || c.AtLeast, Last: c.Last, Cause: c.Object.Name}
	}
	return sum
}

// loseMQTT counts one message.
func (j *journal) loseMQTT(cause mqtt.Drop) {
	j.record(mqttEvent(fleet.MQTTLoss{Msgs: 1, Last: time.Now(), Cause: string(cause)}))
}

// doubtMQTT records that an unknown number of messages may have been lost.
func (j *journal) doubtMQTT(cause mqtt.Drop) {
	j.record(mqttEvent(fleet.MQTTLoss{AtLeast: true, Last: time.Now(), Cause: string(cause)}))
}

// MQTTLoss returns the losses of MQTT, or nil if there was none in the last day.
func (n *Node) MQTTLoss() *fleet.MQTTLoss {
	if n.mqtt == nil {
		return nil
	}
	return sumMQTT(n.journal.events())
}

// LostAtLink counts an acknowledged message that the link has dropped.
func (n *Node) LostAtLink() {
	if n.mqtt != nil {
		n.journal.loseMQTT("link")
	}
}

// UnsureAtLink records that the link may have lost acknowledged messages, and cannot count them.
func (n *Node) UnsureAtLink() {
	if n.mqtt != nil {
		n.Log.Warn("acknowledged MQTT messages may have been lost: they were on the link when this end or the other stopped, a route to an edge's node broke, or the sessions lost their leader; use `deliver` for the subjects that must arrive")
		n.journal.doubtMQTT("link")
	}
}
