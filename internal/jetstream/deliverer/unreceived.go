package deliverer

import (
	"time"

	"petiole/internal/broker"
	"petiole/internal/health"
	"petiole/internal/jetstream/mqttsession"
)

// This file reports the commands that reach no receiver. They do not wait for one: that would hold up the
// other devices, or run an old command by surprise.

// lacksReceiver reports whether a finished item needed a receiver here, and had none.
func (d *deliverer) lacksReceiver(spec *Spec, it *item) bool {
	if !it.sent || it.taken || it.expired || it.lost != "" || spec.OnlyHere == nil {
		return false
	}
	isCommand := mqttsession.QoS(it.Header) > 0 && !broker.AsksToRetain(it.Header)
	return isCommand && spec.OnlyHere(it.Subject) && !d.stream.Import().HasConsumer(it.Subject)
}

// replaced reports whether the devices are expected at another computer, which then reports for them.
func (d *deliverer) replaced() (is bool) {
	_ = d.set.starts.edit(d.id, func(s *start) { is = s.Replaced }) // a full disk must not stop the delivery
	return is
}

// countUnreceived reports those items of a finished batch, in the way of [deliverer.lose].
func (d *deliverer) countUnreceived(spec *Spec, b *batch) {
	missed, latest := health.Unreceived{Stream: d.id.Name}, ""
	var seqs []uint64
	for i := range b.items {
		if it := &b.items[i]; d.lacksReceiver(spec, it) {
			missed.Add(it.Seq)
			seqs, latest = append(seqs, it.Seq), it.Subject
		}
	}
	if len(seqs) == 0 || d.replaced() {
		return
	}
	d.set.o.Log.Warn("messages of an import had no subscriber; let their devices subscribe, and publish again what is still due",
		"account", d.id.Account, "stream", d.id.Name, "seqs", seqs)
	c := condition(health.DeliveryLost, d.id, "has lost messages, the latest on %.200q.", latest).Occurred(uint64(len(seqs)), time.Now())
	c.Object.Part, c.Unreceived = "unreceived", missed
	d.term.tally.Lost += c.Count
	d.set.o.RecordEvent(c)
}
