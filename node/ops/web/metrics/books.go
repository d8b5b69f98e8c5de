package metrics

import "petiole/internal/fleet"

// periods reports how far an edge's exports are complete. Of a revoked edge, it reports only open gaps.
func (s *scrape) periods(e *fleet.Edge, name string) {
	for _, b := range e.Completeness {
		if e.Revoked.IsZero() || b.OpenGaps > 0 {
			s.put("export_open_gaps", float64(b.OpenGaps), name, b.Stream)
		}
		if e.Revoked.IsZero() && !b.Through.IsZero() {
			s.put("export_complete_through_seconds", float64(b.Through.UnixMilli())/1000, name, b.Stream)
		}
	}
}
