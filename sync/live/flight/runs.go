package flight

import "petiole/sync/live/traffic"

// This file finds the acknowledged MQTT messages among those that a connection has lost. An entry's messages
// arrive in order, so the lost ones are its last.

// maxRuns limits the runs that an entry remembers. It forgets the older half beyond that.
const maxRuns = 4096

// Runs has the numbers of an entry's latest messages at QoS 1 and 2, as runs from first to last.
type Runs [][2]uint64

func (a Runs) with(number uint64) Runs {
	if n := len(a); n > 0 && a[n-1][1]+1 == number {
		a[n-1][1] = number
		return a
	}
	if len(a) == maxRuns {
		a = a[:copy(a, a[maxRuns/2:])]
	}
	return append(a, [2]uint64{number, number})
}

// LoseAfter reports a loss for each message after the first n.
func (a Runs) LoseAfter(n uint64, t *traffic.Tally) {
	for _, run := range a {
		for number := max(run[0], n+1); number <= run[1]; number++ {
			t.LoseMQTT()
		}
	}
}
