package sink

import (
	"slices"
	"time"

	"petiole/internal/fleet/completeness"
)

// This file spares a mark the old periods of its edge. It does no I/O.

// head says that an edge's first periods follow from a [completeness.Past] and the sink's losses, and need no change.
type head struct {
	periods            int // how many; the next is plainly complete, and has the end of the past
	past               uint64
	began, lost, found time.Time // as in [coverage]
}

// headOf returns the head that an edge's periods can have, or zero.
func (c *coverage) headOf(list timeline, statements []completeness.Statement) head {
	if len(statements) != 1 || statements[0].Past == nil {
		return head{}
	}
	past := statements[0].Past
	i := list.search(past.Until.Add(-time.Microsecond))
	if i >= len(list)-1 || !plainlyComplete(list[i]) {
		return head{}
	}
	return head{i, past.ID, c.Began, c.Lost, c.Found}
}

func plainlyComplete(p completeness.Period) bool {
	return p.State == completeness.Complete && p.Cause == ""
}

// followEdge is like [sheet.edgeAfter] for all periods of an edge. Once a pass has left the head as it was, later
// ones skip it.
func (s sheet) followEdge(edge string, b *streamStatements, epoch uint64) (timeline, roster, head) {
	list, statements := timeline(s.periods[edge]), b.edges[edge]
	h := s.headOf(list, statements)
	if h != (head{}) && h == s.heads[edge] {
		tail := slices.Clone(list[h.periods:])
		tail[0].Since = time.Time{}
		if next, r, routine := s.edgeAfter(edge, tail, statements, b, epoch); routine {
			next[0].Since = list[h.periods].Since
			return list.withTail(h.periods, next), r, h
		}
	}
	whole := make([]completeness.Statement, len(statements))
	for i := range statements {
		whole[i] = statements[i].Whole()
	}
	next, r, routine := s.edgeAfter(edge, list, whole, b, epoch)
	if !routine || h != s.headOf(next, statements) || commonPeriods(list, next) < h.periods {
		h = head{}
	}
	return next, r, h
}

// withTail replaces the periods after the first n. It returns l itself if they are the same.
func (l timeline) withTail(n int, tail timeline) timeline {
	if slices.EqualFunc(l[n:], tail, completeness.Period.Equal) {
		return l
	}
	return slices.Concat(l[:n], tail)
}
