package main

import (
	"math/rand/v2"
	"slices"
	"time"

	"petiole/internal/fleet/completeness"
	"petiole/node/ops/admin"
)

// lateSinks follows the sinks that have not confirmed their periods in time for a report.
type lateSinks struct {
	id       uint64              // of the request that they work on
	progress []completeness.Late // empty if no sink is late
	moved    time.Time           // when progress last changed
}

// requestID returns the [completeness.Request.ID] for the next request.
func (l *lateSinks) requestID() uint64 {
	if len(l.progress) == 0 {
		l.id = rand.Uint64()
	}
	return l.id
}

// observe reports whether r has late sinks that have not stalled.
func (l *lateSinks) observe(r *completeness.Report, now time.Time) bool {
	var progress []completeness.Late
	for _, b := range r.Blocks {
		if b.Late != nil {
			progress = append(progress, *b.Late)
		}
	}
	if !slices.Equal(progress, l.progress) {
		l.progress, l.moved = progress, now
	}
	return len(progress) > 0 && now.Sub(l.moved) < admin.StallLimit
}
