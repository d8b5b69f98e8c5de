package live

import (
	"petiole/internal/fleet"
	"petiole/internal/fleet/names"
	"petiole/sync/live/traffic"
)

// domainLink implements [domain.Link].
type domainLink struct{ *Link }

func (l domainLink) Gone() bool                        { return l.gone() }
func (l domainLink) RouteOf(subj string) traffic.Route { return l.routeOf(subj) }
func (l domainLink) DiscardDeliveries(to string)       { l.lanes.DiscardDeliveries(to) }
func (l domainLink) RefreshSoon()                      { l.refresher.soon() }

func (l domainLink) ClaimDomain(name string) (rival string) {
	return l.claims.claim(&l.claims.domain, names.Domain, name)
}

func (l *Link) onDomainNotice(data []byte) {
	l.work.Lock()
	defer l.work.Unlock()
	if err := l.js.OnNotice(data); err != nil {
		l.s.Cancel(err)
		return
	}
	l.refresh()
	if l.Leaf() != nil && len(l.table().outbound) == 0 { // otherwise the edge's subscriptions follow
		l.claims.claimConnection()
	}
}

// StopOrphans is [domain.Hub.StopOrphans].
func (h *Hub) StopOrphans() { h.js.StopOrphans() }

// Orphans is [domain.Hub.Orphans].
func (h *Hub) Orphans(edges []fleet.Edge) []string { return h.js.Orphans(edges) }
