package main

import (
	book "petiole/hub/edges"
	"petiole/internal/app"
	"petiole/internal/fleet"
)

var _ app.Fleeter = edges{}

// Fleet implements [app.Fleeter].
func (e edges) Fleet() fleet.Report {
	r := e.scope.Report()
	r.Hub.Streams = book.Streams(r.Edges, e.scope.Measure)
	return r
}
