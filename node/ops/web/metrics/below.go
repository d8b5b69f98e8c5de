package metrics

import "petiole/internal/fleet"

// below reports the sums of a site's edges. b is nil for another edge.
func (s *scrape) below(b *fleet.Below, name string) {
	if b == nil {
		return
	}
	for _, state := range fleet.States {
		s.put("site_edges", float64(b.States[state]), name, string(state))
	}
	s.put("site_failing_edges", float64(b.Failing), name)
	s.put("site_waiting_messages", float64(b.Waiting), name)
	s.put("site_lost_messages", float64(b.Lost.Msgs), name)
}
