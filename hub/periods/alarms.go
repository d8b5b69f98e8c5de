package periods

import (
	"slices"

	"petiole/internal/base/health"
	"petiole/internal/fleet/completeness"
)

// Alarm names an event of an edge.
type Alarm struct {
	Edge string      `json:"edge"`
	Code health.Code `json:"code"`
}

// alarmsOfDrops returns [CloseResult.Unacknowledged]. A sign-off does not end these alarms, because their counts
// have other causes too, such as orders for a device.
func (s *Service) alarmsOfDrops(c *closer) (alarms []Alarm) {
	signed := map[string]bool{}
	for name, closed := range c.gaps {
		isClosedDrop := func(f completeness.Finding) bool {
			return f.Cause == completeness.MQTTDropped && slices.ContainsFunc(closed, f.Overlaps)
		}
		for _, statement := range c.statements[name] {
			signed[name.Edge] = signed[name.Edge] || slices.ContainsFunc(statement.Findings, isClosedDrop)
		}
	}
	if len(signed) == 0 {
		return nil
	}
	r, _ := s.Fleet() // without a report, the check names them later
	for i := range r.Edges {
		e := &r.Edges[i]
		for _, code := range []health.Code{health.MQTTLost, health.ExportRefused} {
			if signed[e.Name] && e.Conditions.Failing().Has(code) {
				alarms = append(alarms, Alarm{e.Name, code})
			}
		}
	}
	return alarms
}
