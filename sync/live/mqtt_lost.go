package live

import (
	"time"

	"petiole/sync/frame"
)

// This file finds the acknowledged MQTT messages among those that a connection has lost. An entry's messages
// arrive in order, so the lost ones are its last.

// maxRuns limits the runs that an entry remembers. It forgets the older half beyond that.
const maxRuns = 4096

// ackedRuns has the numbers of an entry's latest messages at QoS 1 and 2, as runs from first to last.
type ackedRuns [][2]uint64

// noteSent is called after [Route.countSent].
func (l *Link) noteSent(m *queued) {
	if m.route.write && m.route.Channel == channelConfirmed {
		l.noteWriteSent(m.msg)
	}
	e := m.route.entry
	if e == nil || !isPromised(m.msg, &m.route) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mqtt.acked == nil {
		l.mqtt.acked = map[uint64]ackedRuns{}
	}
	if f := l.mqtt.flight; f != nil {
		f.last = time.Now()
	}
	l.mqtt.acked[e.channel] = l.mqtt.acked[e.channel].with(e.crossed.Load())
}

func (a ackedRuns) with(number uint64) ackedRuns {
	if n := len(a); n > 0 && a[n-1][1]+1 == number {
		a[n-1][1] = number
		return a
	}
	if len(a) == maxRuns {
		a = a[:copy(a, a[maxRuns/2:])]
	}
	return append(a, [2]uint64{number, number})
}

// loseAfter reports a loss for each message after the first n.
func (a ackedRuns) loseAfter(n uint64, t *tally) {
	for _, run := range a {
		for number := max(run[0], n+1); number <= run[1]; number++ {
			t.loseMQTT()
		}
	}
}

// settleMQTT counts the lost messages if got is the peer's count for the connection, and otherwise reports a doubt
// about those in flight. Only its first call has an effect. got may be nil.
func (p *past) settleMQTT(got *arrivals) {
	if p.settledMQTT.Swap(true) {
		return
	}
	known := got != nil && got.Connection == p.got.Connection
	for channel, f := range p.entries {
		if known {
			f.acked.loseAfter(got.Entries[channel], f.tally)
		}
	}
	p.flight.end(known)
}

// loseArrived reports a loss if a message that this end refuses was acknowledged at the other one.
func (t *tally) loseArrived(f *frame.Message) {
	if arrivesPromised(f) {
		t.loseMQTT()
	}
}

// arrivesPromised is [isPromised] for the receiver.
func arrivesPromised(f *frame.Message) bool {
	return f.Channel >= FirstEntry && !f.Exported && len(f.Shown) == 0 && isAcknowledged(f.Header)
}
