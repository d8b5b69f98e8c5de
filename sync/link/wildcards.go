package link

import (
	"slices"

	"petiole/internal/fleet"
)

// wildcards returns [fleet.Edge.Wildcards] for the exports and imports in e.
func (c *edgeConn) wildcards(e *fleet.Edge) (streams []string) {
	if !c.h.opts.Config.Clustered {
		return nil
	}
	for i := range e.Exports {
		x := &e.Exports[i]
		if x.Retired || x.Raw() {
			continue
		}
		if c.id.MayWrite(x.To) && !c.id.NamesExport(x.To) {
			streams = append(streams, x.To)
		}
	}
	for i := range e.Imports {
		if im := &e.Imports[i]; !im.Removed && c.id.Rights().ReadByPublish && !c.id.NamesImport(im.Stream) {
			streams = append(streams, im.Stream)
		}
	}
	slices.Sort(streams)
	return slices.Compact(streams)
}
