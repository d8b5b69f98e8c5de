package live

// This file finds the acknowledged MQTT messages among those that a connection has lost. An entry's messages
// arrive in order, so the lost ones are its last.

// maxRuns limits the runs that an entry remembers. It forgets the older half beyond that.
const maxRuns = 4096

// ackedRuns has the numbers of an entry's latest messages at QoS 1 and 2, as runs from first to last.
type ackedRuns [][2]uint64

// noteSent is called after [Route.countSent]. An export carries its messages anyway.
func (l *Link) noteSent(m *queued) {
	e := m.route.entry
	if e == nil || len(m.msg.Header) == 0 || m.msg.Exported || len(m.msg.To) > 0 || !isAcknowledged(m.msg.Header) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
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
