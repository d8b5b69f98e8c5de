package link

import (
	"slices"
	"strings"

	"petiole/internal/health"
	"petiole/sync/frame"
)

// OldOfficeConditions reports a head office that serves this site as an edge.
func (e *Edge) OldOfficeConditions() (list health.List) {
	const replaces = "the names and times of this site's edges by the site's own"
	e.mu.Lock()
	s := e.session
	e.mu.Unlock()
	switch streams := slices.Compact(slices.Sorted(slices.Values(e.sender.Flattened()))); {
	case !e.conf.Site:
	case s != nil && s.IsReady() && !s.Has(frame.FeatureSite):
		list.Add(health.HeadOfficeOld.New("head office is older than 0.6, so it replaces %s, and does not show their ledger: upgrade it", replaces))
	case len(streams) > 0:
		list.Add(health.HeadOfficeOld.New("head office replaces %s in %s: upgrade all nodes of the cluster that has the stream to 0.6 or later", replaces, strings.Join(streams, ", ")))
	}
	return list
}
