package live

import (
	"slices"
	"sync"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// An edge marks a live message that it also exports. A site keeps the mark only if it exports that copy too.
// Head office's streams would otherwise store the message twice, or never.

// SiteExports has a hub's own exports. [petiole/internal/jetstream.Engine] documents the methods.
type SiteExports interface {
	HasExports() bool
	Exports(account, stream string, subj []byte) bool
}

// offers holds the target and the prefix of each export that an edge has opened on one connection.
type offers struct {
	mu   sync.Mutex
	list []plan.Export // only grows
}

func (o *offers) add(x plan.Export) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.list) < frame.MaxOffers && !slices.ContainsFunc(o.list, func(had plan.Export) bool { return had.To == x.To && had.Prefix == x.Prefix }) {
		o.list = append(o.list, x)
	}
}

func (o *offers) all() []plan.Export {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.list
}

// NoteOffer takes an export that an edge opens. The hub's plan lacks those of the edge's own file.
func (h *Hub) NoteOffer(id *auth.Identity, o *frame.Offer) {
	h.mu.Lock()
	l := h.links[id]
	h.mu.Unlock()
	if l != nil {
		l.offers.add(plan.Export{To: o.To, Prefix: o.Prefix})
	}
}

// goesOnward reports whether this hub exports the copy that the edge has exported on subj. Only the edge knows the
// subjects of a whole stream, and of its own exports. If the copy is in one of those, all of them must go on.
func (c *codec) goesOnward(subj []byte) bool {
	l := c.l
	if l.hub == nil || l.hub.o.Site == nil || !l.hub.o.Site.HasExports() {
		return false
	}
	var planned []plan.Export
	if g := l.id.Grant(); g != nil && g.Plan != nil {
		planned = plan.WithUnreduced(g.Plan.Exports)
	}
	var goes, stays bool
	candidate := func(x *plan.Export) {
		onward := c.isExportedHere(x, subj)
		goes, stays = goes || onward, stays || !onward
	}
	for i := range planned {
		if x := &planned[i]; x.Stream == "" && subject.In(x.Set(), subj) && !plan.Summarises(x.Reduce) {
			candidate(x)
		}
	}
	if goes || stays {
		return goes
	}
	for i := range planned {
		if x := &planned[i]; x.Stream != "" && !plan.Summarises(x.Reduce) {
			candidate(x)
		}
	}
	offered := l.offers.all()
	for i := range offered {
		if x := &offered[i]; !slices.ContainsFunc(planned, func(p plan.Export) bool { return p.To == x.To }) {
			candidate(x)
		}
	}
	return goes && !stays
}

// isExportedHere reports whether this hub exports what the edge's export x brings on subj.
func (c *codec) isExportedHere(x *plan.Export, subj []byte) bool {
	if x.Prefix != "" {
		c.stored = append(append(append(c.stored[:0], x.Prefix...), '.'), subj...)
		subj = c.stored
	}
	return c.l.hub.o.Site.Exports(c.l.account.Name(), x.To, subj)
}
