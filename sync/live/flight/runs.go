package flight

import "petiole/sync/live/traffic"

// This file finds the acknowledged MQTT messages among those that a connection has lost. An entry's messages
// arrive in order, so the lost ones are its last.

// maxRuns limits the runs that an entry remembers. It forgets the older half beyond that.
const maxRuns = 4096

// Runs has the numbers of an entry's latest messages of one kind, as runs from first to last.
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
func (a Runs) LoseAfter(n uint64, t *traffic.CounterTree) {
	for range a.After(n) {
		t.LoseMQTT()
	}
}

// After counts the messages whose numbers are above n.
func (a Runs) After(n uint64) (count uint64) {
	for _, run := range a {
		if run[1] > n {
			count += run[1] - max(run[0]-1, n)
		}
	}
	return count
}
