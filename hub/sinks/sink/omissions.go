package sink

import (
	"maps"

	"petiole/internal/fleet/completeness"
)

// This file gives each [completeness.Omission] its waiting time. It does no I/O.

// logged returns the periods without those of edges that have never had a completeness log.
func (all Periods) logged() Periods {
	all = maps.Clone(all)
	maps.DeleteFunc(all, func(_ string, list []completeness.Period) bool { return completeness.Unlogged(list) })
	return all
}

// unlogged returns the periods of the omitted edges that booked lacks. They follow from each answer afresh.
func (b *streamStatements) unlogged(logged, stored Periods) Periods {
	if len(logged) == 0 { // no edge fills this stream
		return nil
	}
	lists := func(edge string) bool { return logged[edge] != nil }
	omitted := Periods{}
	for edge, list := range stored {
		if len(b.silent) > 0 && completeness.Unlogged(list) && !lists(edge) { // the silent cluster may have found it
			omitted[edge] = list
		}
	}
	for _, o := range b.omissions {
		edge := o.Shop()
		if !o.Cause.Unlogged() || lists(edge) || !o.Concerns(b.account, b.stream, lists) {
			continue
		}
		omitted[edge] = o.Apply(omitted[edge])
		for i, p := range omitted[edge] {
			omitted[edge][i] = storable(p)
		}
	}
	return omitted
}

// doubted applies the omissions of an edge to what its completeness logs say.
func (b *streamStatements) doubted(edge string, said timeline) timeline {
	name := completeness.Name{Account: b.account, Stream: b.stream, Edge: edge}
	for _, o := range b.omissions {
		if said != nil && o.Name == name && !o.Cause.Unlogged() {
			said = o.Apply(said)
		}
	}
	return said
}
