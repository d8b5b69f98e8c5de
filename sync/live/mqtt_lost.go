package live

import (
	"time"

	"petiole/sync/live/traffic"
)

// This file finds the acknowledged MQTT messages among those that a connection has lost. An entry's messages
// arrive in order, so the lost ones are its last.

// maxRuns limits the runs that an entry remembers. It forgets the older half beyond that.
const maxRuns = 4096

// ackedRuns has the numbers of an entry's latest messages at QoS 1 and 2, as runs from first to last.
type ackedRuns [][2]uint64

// noteSent is called after [Route.countSent].
func (l *Link) noteSent(m *queued) {
	if m.route.Write && m.route.Channel == traffic.ChannelConfirmed {
		l.noteWriteSent(m.msg)
	}
	e := m.route.Entry
	if e == nil || !traffic.IsPromised(m.msg, &m.route) {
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
	l.mqtt.acked[e.Channel] = l.mqtt.acked[e.Channel].with(e.Crossed.Load())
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
func (a ackedRuns) loseAfter(n uint64, t *traffic.Tally) {
	for _, run := range a {
		for number := max(run[0], n+1); number <= run[1]; number++ {
			t.LoseMQTT()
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
