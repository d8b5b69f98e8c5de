package site

import (
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/nats/access/accounts"
)

// residualCopies is [uplink.Site.ResidualCopies].
func (s siteEdges) residualCopies(exported []completeness.ExportedStream) []*fleet.ResidualCopies {
	report, known := s.host.Fleet()
	filled := residualsByStream(report.Edges)
	list := make([]*fleet.ResidualCopies, len(exported))
	for i, x := range exported {
		if !known && s.host.Config().Edges != nil {
			list[i] = &fleet.ResidualCopies{}
		}
		list[i] = list[i].And(filled[accounts.StreamID{Account: x.Account, Name: x.Stream}])
		for f := range filled {
			if s.copies(x, f) {
				list[i] = list[i].And(&fleet.ResidualCopies{Stay: "its stream " + x.Stream + " copies other streams"})
			}
		}
	}
	return list
}

// residualsByStream joins the answers of the edges that fill each stream.
func residualsByStream(edges []fleet.Edge) map[accounts.StreamID]*fleet.ResidualCopies {
	all := map[accounts.StreamID]*fleet.ResidualCopies{}
	for i := range edges {
		e := &edges[i]
		add := func(to string, r *fleet.ResidualCopies) {
			f := accounts.StreamOf(e.Account, to)
			all[f] = all[f].And(r)
		}
		for _, b := range e.Completeness {
			if _, exports := e.ResidualCopies(b.Stream); b.Ended && !exports {
				add(b.Stream, &fleet.ResidualCopies{Stay: "its edge " + e.Name + " no longer exports to " + b.Stream + ", and so cannot say"})
			}
		}
		for j := range e.Exports {
			to := e.Exports[j].Target()
			r, exports := e.ResidualCopies(to)
			switch {
			case !exports:
				continue
			case r == nil && e.Exports[j].Inferred:
				r = &fleet.ResidualCopies{} // its first report is on its way
			case r == nil:
				r = &fleet.ResidualCopies{Stay: "its edge " + e.Name + " has not reported it"}
			case r.Stay != "":
				r = &fleet.ResidualCopies{GoneBefore: r.GoneBefore, Keep: r.Keep, Stay: "at its edge " + e.Name + ", " + r.Stay}
			}
			add(to, r)
		}
	}
	return all
}
