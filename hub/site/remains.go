package site

import (
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/nats/access/accounts"
)

// remains is [uplink.Site.Remains].
func (s siteEdges) remains(exported []completeness.Source) []*fleet.Remains {
	report, known := s.host.Fleet()
	filled := remainsByStream(report.Edges)
	list := make([]*fleet.Remains, len(exported))
	for i, x := range exported {
		if !known && s.host.Config().Edges != nil {
			list[i] = &fleet.Remains{}
		}
		list[i] = list[i].And(filled[accounts.StreamID{Account: x.Account, Name: x.Stream}])
		for f := range filled {
			if s.copies(x, f) {
				list[i] = list[i].And(&fleet.Remains{Stay: "its stream " + x.Stream + " copies other streams"})
			}
		}
	}
	return list
}

// remainsByStream joins the answers of the edges that fill each stream.
func remainsByStream(edges []fleet.Edge) map[accounts.StreamID]*fleet.Remains {
	all := map[accounts.StreamID]*fleet.Remains{}
	for i := range edges {
		e := &edges[i]
		add := func(to string, r *fleet.Remains) {
			f := accounts.StreamOf(e.Account, to)
			all[f] = all[f].And(r)
		}
		for _, b := range e.Books {
			if _, exports := e.Remains(b.Stream); b.Ended && !exports {
				add(b.Stream, &fleet.Remains{Stay: "its edge " + e.Name + " no longer exports to " + b.Stream + ", and so cannot say"})
			}
		}
		for j := range e.Exports {
			to := e.Exports[j].Target()
			r, exports := e.Remains(to)
			switch {
			case !exports:
				continue
			case r == nil && e.Exports[j].Inferred:
				r = &fleet.Remains{} // its first report is on its way
			case r == nil:
				r = &fleet.Remains{Stay: "its edge " + e.Name + " has not reported it"}
			case r.Stay != "":
				r = &fleet.Remains{GoneBefore: r.GoneBefore, Keep: r.Keep, Stay: "at its edge " + e.Name + ", " + r.Stay}
			}
			add(to, r)
		}
	}
	return all
}
