package tracker

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
)

// Streams describes the hub's streams that the edges write to, and those with recent damage that they
// once wrote to. It sorts them by account and name. The function measure supplies the streams' sizes, as
// [Measure] does.
func Streams(of []fleet.Edge, measure func([]fleet.Stream) []fleet.Stream) []fleet.Stream {
	rates := map[fleet.Stream]float64{}
	for i := range of {
		for _, x := range of[i].Exports {
			if !x.Raw() {
				rates[streamKey(of[i].Account, x.To)] += x.Leaves
			}
		}
	}
	filled := []fleet.Stream{anyDamaged}
	for s, rate := range rates {
		s.Rate = rate
		filled = append(filled, s)
	}
	order := func(a, b fleet.Stream) int {
		return cmp.Or(strings.Compare(a.Account, b.Account), strings.Compare(a.Name, b.Name))
	}
	list := append([]fleet.Stream{}, measure(filled)...)
	slices.SortFunc(list, order)
	return slices.CompactFunc(list, func(a, b fleet.Stream) bool { return order(a, b) == 0 })
}

// streamKey returns a description that only names a stream.
func streamKey(account, name string) fleet.Stream {
	if account == accounts.Global {
		account = ""
	}
	return fleet.Stream{Account: account, Name: name}
}

// anyDamaged asks [Measure] for the streams with recent damage that an export has filled at any time.
var anyDamaged = fleet.Stream{}

// withDamaged adds the streams that anyDamaged stands for.
func withDamaged(e *jetstream.Engine, streams []fleet.Stream) []fleet.Stream {
	streams = slices.Clone(streams)
	for _, st := range e.Streams() {
		var damaged fleet.Count
		damaged.Add(st.Damaged())
		key := streamKey(st.Account(), st.Name())
		listed := func(s fleet.Stream) bool { return streamKey(s.Account, s.Name) == key }
		if !damaged.Recent(time.Now()) || slices.ContainsFunc(streams, listed) {
			continue
		}
		if st.Ingests() {
			streams = append(streams, key)
		}
	}
	return streams
}

// Measure returns the sizes and the damage of the given streams. It omits streams that the engine does not lead.
func Measure(e *jetstream.Engine, streams []fleet.Stream) (led []fleet.Stream) {
	if slices.Contains(streams, anyDamaged) {
		streams = withDamaged(e, streams)
	}
	for _, s := range streams {
		if st, ok := e.StreamOf(cmp.Or(s.Account, accounts.Global), s.Name); ok && st.Leading() {
			have := st.DurableState()
			s.Msgs, s.Bytes = have.Msgs, have.Bytes
			n, found := st.Damaged()
			s.Damaged.Add(n, found)
			if n > 0 {
				s.Own, s.Reset = st.Own(), st.DamagedWithPositions()
			}
			led = append(led, s)
		}
	}
	return led
}
