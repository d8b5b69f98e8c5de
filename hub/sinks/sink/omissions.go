package sink

import (
	"maps"

	"petiole/internal/fleet/completeness"
)

// This file gives each [completeness.Omission] its waiting time. It does no I/O.

// booked returns the periods without those of edges that have never had a book.
func (all Periods) booked() Periods {
	all = maps.Clone(all)
	maps.DeleteFunc(all, func(_ string, list []completeness.Period) bool { return completeness.Bookless(list) })
	return all
}

// bookless returns the periods of the omitted edges that booked lacks. They follow from each answer afresh.
func (b *books) bookless(booked, stored Periods) Periods {
	if len(booked) == 0 { // no edge fills this stream
		return nil
	}
	lists := func(edge string) bool { return booked[edge] != nil }
	omitted := Periods{}
	for edge, list := range stored {
		if len(b.silent) > 0 && completeness.Bookless(list) && !lists(edge) { // the silent cluster may have found it
			omitted[edge] = list
		}
	}
	for _, o := range b.omissions {
		edge := o.Shop()
		if !o.Cause.Bookless() || lists(edge) || !o.Concerns(b.account, b.stream, lists) {
			continue
		}
		omitted[edge] = o.Apply(omitted[edge])
		for i, p := range omitted[edge] {
			omitted[edge][i] = storable(p)
		}
	}
	return omitted
}

// doubted applies the omissions of an edge to what its books say.
func (b *books) doubted(edge string, said timeline) timeline {
	name := completeness.Name{Account: b.account, Stream: b.stream, Edge: edge}
	for _, o := range b.omissions {
		if said != nil && o.Name == name && !o.Cause.Bookless() {
			said = o.Apply(said)
		}
	}
	return said
}
