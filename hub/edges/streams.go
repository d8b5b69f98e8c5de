package edges

import (
	"cmp"
	"slices"
	"strings"

	"petiole/internal/accounts"
	"petiole/internal/fleet"
	"petiole/internal/jetstream"
)

// Streams describes the hub's streams that the edges write to, sorted by account and name. The
// function measure supplies the streams' sizes, as [Measure] does.
func Streams(of []fleet.Edge, measure func([]fleet.Stream) []fleet.Stream) []fleet.Stream {
	rates := map[fleet.Stream]float64{}
	for i := range of {
		for _, x := range of[i].Exports {
			rates[streamKey(of[i].Account, x.To)] += x.Leaves
		}
	}
	var filled []fleet.Stream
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

// Measure returns the sizes and the damage of the given streams. It omits streams that the engine does not lead.
func Measure(e *jetstream.Engine, streams []fleet.Stream) (led []fleet.Stream) {
	for _, s := range streams {
		if st, ok := e.StreamOf(cmp.Or(s.Account, accounts.Global), s.Name); ok && st.Leading() {
			have := st.DurableState()
			s.Msgs, s.Bytes = have.Msgs, have.Bytes
			n, found := st.Damaged()
			s.Damaged.Add(n, found)
			if n > 0 {
				s.Own, s.Reset = st.Own(), min(n, st.Unattributed())
			}
			led = append(led, s)
		}
	}
	return led
}
