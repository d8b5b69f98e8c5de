package app

import (
	"petiole/internal/escape"
	"petiole/internal/jetstream"
	"petiole/internal/ops/admin"
)

// copiesOf describes a stream's mirror or sources for the status, if this node leads the stream.
func copiesOf(s *jetstream.Stream) (list []admin.Copy) {
	if !s.Leading() || s.SharedConfig().Import != nil { // the status lists imports separately
		return nil
	}
	kind := "source"
	if s.Config().Mirror != nil {
		kind = "mirror"
	}
	for _, c := range s.Copies() {
		about := admin.Copy{Kind: kind, Origin: escape.Line(c.Label()), Through: c.Position.Through, Lag: c.Lag, Skipped: c.Position.Skipped}
		if c.Error != nil {
			about.Error = escape.Line(c.Error.Description) // escape control characters, because the text may come from another server
		}
		list = append(list, about)
	}
	return list
}
