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
		account := of[i].Account
		if account == accounts.Global {
			account = ""
		}
		for _, x := range of[i].Exports {
			rates[fleet.Stream{Account: account, Name: x.To}] += x.Leaves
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

// Measure returns the sizes of the given streams. It omits streams that the engine does not lead.
func Measure(e *jetstream.Engine, streams []fleet.Stream) (led []fleet.Stream) {
	for _, s := range streams {
		if st, ok := e.StreamOf(cmp.Or(s.Account, accounts.Global), s.Name); ok && st.Leading() {
			have := st.DurableState()
			s.Msgs, s.Bytes = have.Msgs, have.Bytes
			led = append(led, s)
		}
	}
	return led
}
