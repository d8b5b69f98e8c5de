package uplink

import "petiole/internal/base/health"

// heldRetained reports the retained messages that a restored hub would have set back.
func (l *hubLink) heldRetained() (list health.List) {
	const named = 10
	if held := l.live.HeldRetained(); len(held) > 0 {
		list.Add(health.RetainedHeld.New("the hub was restored and has outdated retained MQTT messages, so this edge keeps its own: "+
			"publish or clear them again at the hub; %d left, beginning with %.256q", len(held), held[:min(len(held), named)]))
	}
	return list
}

// waitingSessions tells the hub that a replacement of this computer would leave messages behind.
func (u *Uplink) waitingSessions() health.List {
	if !u.node.Engine.AwaitsMQTTClient() {
		return nil
	}
	c := health.MQTTWaiting.Plain()
	c.Oldest = u.node.Deliverers.OldestQueued()
	return health.List{c}
}
