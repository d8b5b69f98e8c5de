package completeness

import (
	"math"
	"slices"
	"time"

	"petiole/internal/fleet"
)

// followExport notices the end and the return of the export. It reports whether the computer runs it.
func (b *Log) followExport(now time.Time, l *Line, e *fleet.Edge, rows []*fleet.Export) bool {
	runs := slices.ContainsFunc(rows, func(x *fleet.Export) bool { return !x.Retired })
	diverts := slices.ContainsFunc(e.Exports, func(x fleet.Export) bool { return !x.Retired && slices.Contains(b.plan.DivertedTo, x.To) })
	collected := !l.Out.IsZero()
	l.link.lacksExport = !runs
	expected := b.Intent == planned || b.Intent == "" && !l.ran()
	if !runs && !collected && expected { // it is still to come
		if diverts || b.takenElsewhere(e) { // under a plan that the hub has undone or forgotten
			b.add(b.newGap(now, l, ExportEnded, nil))
		}
		return false
	}
	if runs {
		b.findDetours(now, l, e)
	}
	intended := b.Intent == removed || b.Intent == planned || !slices.ContainsFunc(b.Lines, (*Line).ran)
	switch g, lacks := b.endless(), diverts || !runs && !intended; {
	case lacks && g == nil:
		g := b.newGap(now, l, ExportEnded, nil)
		g.Until = time.Time{}
		b.add(g)
	case !lacks && runs && !collected && g != nil:
		g.Until = fleet.Later(now, g.Since.Add(time.Microsecond))
		b.Touch(Event)
	}
	if !runs && !slices.ContainsFunc(rows, holdsMessages) {
		if l.hasEdges(e) { // what they have acknowledged since the last watermark may never arrive
			b.add(b.newGap(now, l, ExportEnded, nil))
		}
		l.Proven = fleet.Later(l.Proven, l.Seen)
		b.finish(l, unexported, l.Seen)
	}
	return runs
}

// takenElsewhere reports whether an edge that has filled the log's stream has delivered its subjects to another.
func (b *Log) takenElsewhere(e *fleet.Edge) bool {
	l := b.Line(e.ID)
	return l.ran() && !l.reopened() && slices.ContainsFunc(e.Exports, func(x fleet.Export) bool {
		return !x.Retired && x.Accepted && b.sharesSource(&x)
	})
}

func (b *Log) sharesSource(x *fleet.Export) bool {
	return slices.ContainsFunc(b.Takes, func(s string) bool { return slices.Contains(x.Subjects, s) || s == streamSource+x.Stream })
}

// findDetours opens a gap if a former export has taken the log's subjects to another stream, and no scan has seen
// that. The change may have been brief, or a restored hub has forgotten it.
func (b *Log) findDetours(now time.Time, l *Line, e *fleet.Edge) {
	noticed, begins := b.endless() != nil, l == b.Lines[0] && len(l.Watermarks) == 0
	for _, list := range [...][]fleet.Export{e.Exports, e.Former} {
		for i := range list {
			x := &list[i]
			suspect := slices.Contains(b.plan.DivertedTo, x.To) || slices.Contains(b.plan.MistakenFor, x.To) // a rule's results name no source
			if x.Target() == b.Stream || !suspect && !b.sharesSource(x) {
				continue
			}
			stored := x.Counts().Stored
			if !x.Retired { // it runs beside the log's export, so it takes nothing away
				stored = math.MaxUint64
			}
			was := l.Elsewhere[x.Key]
			if x.Key == "" || stored == was {
				continue
			}
			if l.Elsewhere == nil || len(l.Elsewhere) >= maxLedgers {
				l.Elsewhere = map[string]uint64{}
			}
			l.Elsewhere[x.Key] = stored
			b.Touch(Event)
			paused := l.reopened() && !x.LastMessage.IsZero() && !x.LastMessage.After(l.Returned) // the line had ended then
			explained := noticed || paused || begins && !slices.Contains(b.plan.MistakenFor, x.Target())
			if x.Retired && stored > was && !explained && !x.LastMessage.Before(fleet.Second(l.Since)) {
				g := b.newGap(now, l, ExportEnded, nil)
				if g.Since.IsZero() && len(x.Subjects) > 0 && l.Joined.Before(now) { // it has captured nothing before its join
					g.Since = l.Joined
				}
				b.add(g)
			}
		}
	}
}
