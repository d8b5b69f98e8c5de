package deliver

import (
	"time"

	"petiole/internal/base/health"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
)

// This file reports the commands that reach no receiver. They do not wait for one: that would hold up the
// other devices, or run an old command by surprise.

// isCommand reports whether a message must reach its device, and no later subscription gets it.
func isCommand(header []byte) bool {
	return mqttsession.QoS(header) > 0 && !broker.AsksToRetain(header)
}

// lacksReceiver reports whether a finished item needed a receiver here, and had none.
func (d *deliverer) lacksReceiver(spec *Spec, it *item) bool {
	untaken := it.sent && !it.taken
	counted := it.expired || it.lost != ""
	if !untaken || counted || spec.OnlyHere == nil {
		return false
	}
	return isCommand(it.Header) && spec.OnlyHere(it.Subject) && !d.stream.Import().HasConsumer(it.Subject)
}

// countUnreceived reports those items of a finished batch. A replaced computer leaves that to its successor, where the
// devices are expected.
func (d *deliverer) countUnreceived(spec *Spec, b *batch) {
	var missed misses
	for i := range b.items {
		if it := &b.items[i]; d.lacksReceiver(spec, it) {
			missed.add(it.Seq, it.Subject)
		}
	}
	if len(missed.seqs) > 0 && !d.set.starts.get(d.id).Replaced {
		d.reportMisses(missed, "")
		d.term.tally.Unreceived = missed.seqs[len(missed.seqs)-1]
	}
}

// misses lists commands that their devices have not got.
type misses struct {
	seqs   []uint64 // ascending
	latest string   // the subject of the last
}

func (m *misses) add(seq uint64, subj string) {
	m.seqs = append(m.seqs, seq)
	m.latest = subj
}

// reportMisses is [deliverer.lose] for commands. whose continues the words "has lost messages", and may be empty.
func (d *deliverer) reportMisses(m misses, whose string) {
	d.set.o.Log.Warn("messages of an import came before their device had subscribed; let it subscribe, and publish again what is still due",
		"account", d.id.Account, "stream", d.id.Name, "seqs", m.seqs)
	c := condition(health.DeliveryLost, d.id, "has lost messages%s, the latest on %.200q.", whose, m.latest)
	c = c.Occurred(uint64(len(m.seqs)), time.Now())
	c.Object.Part = "unreceived"
	c.Unreceived = health.UnreceivedOf(d.id.Name, m.seqs)
	d.term.tally.Lost += c.Count
	d.set.o.RecordEvent(c)
}
