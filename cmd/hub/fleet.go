package main

import (
	"cmp"
	"slices"
	"strings"

	"petiole/internal/accounts"
	"petiole/internal/app"
	"petiole/internal/fleet"
)

var _ app.Fleeter = edges{}

// Fleet implements [app.Fleeter].
func (e edges) Fleet() fleet.Report {
	r := e.known.Report()
	r.Hub.Streams = e.streams(r.Edges)
	return r
}

// streams describes those that the edges fill.
func (e edges) streams(of []fleet.Edge) []fleet.Stream {
	type id struct{ account, name string }
	rates := map[id]float64{}
	for i := range of {
		for _, x := range of[i].Exports {
			rates[id{cmp.Or(of[i].Account, accounts.Global), x.To}] += x.Leaves
		}
	}
	list := []fleet.Stream{}
	for s, rate := range rates {
		st, ok := e.node.Engine.StreamOf(s.account, s.name)
		if !ok {
			continue
		}
		have := st.DurableState()
		if s.account == accounts.Global {
			s.account = ""
		}
		list = append(list, fleet.Stream{Account: s.account, Name: s.name, Msgs: have.Msgs, Bytes: have.Bytes, Rate: rate})
	}
	slices.SortFunc(list, func(a, b fleet.Stream) int {
		return cmp.Or(strings.Compare(a.Account, b.Account), strings.Compare(a.Name, b.Name))
	})
	return list
}
