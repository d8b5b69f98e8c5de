package fleet

import (
	"slices"
	"time"

	"petiole/internal/base/health"
)

// backlog is what has waited too long at a linked edge.
type backlog struct {
	exports []*Export
	slowest *Import   // nil if no import is behind
	missed  string    // see missedHours
	since   time.Time // the time of the oldest message
}

func (r *Report) backlogOf(e *Edge) (b backlog) {
	b.missed, b.since = r.missedHours(e)
	waits := func(oldest time.Time) {
		if b.since.IsZero() || oldest.Before(b.since) {
			b.since = oldest
		}
	}
	for i := range e.Exports {
		if x := &e.Exports[i]; x.Waiting > 0 && x.Paused == "" && r.Time.Sub(x.Oldest) > maxLag {
			b.exports = append(b.exports, x)
			waits(x.Oldest)
		}
	}
	if im := e.slowestImport(r.Time); im != nil && im.Error == "" && !e.Paused {
		b.slowest = im
		waits(im.Oldest)
	}
	return b
}

// conditions describes the backlog. If the edge is blocked, its pace says nothing new.
func (b *backlog) conditions(e *Edge, now time.Time, blocked bool) (list health.List) {
	if len(b.exports) > 0 && !blocked {
		list.Add(b.pace(e, now))
	}
	if b.missed != "" {
		list.Add(health.ScheduleMissed.New("%s", b.missed))
	}
	if im := b.slowest; im != nil {
		list.Add(health.ImportBehind.New("Check its line if this lasts: its import of %s is catching up.", im.Stream).Of(im.object()))
	}
	return list
}

// pace says whether the exports catch up.
func (b *backlog) pace(e *Edge, now time.Time) health.Condition {
	if i := slices.IndexFunc(b.exports, func(x *Export) bool { return x.Raw() && x.Leaves <= x.Comes }); i >= 0 {
		x := b.exports[i]
		return health.RuleSlow.New("Check its processor and its free space: the rule for %s does not keep up with the readings.", x.Target()).Of(x.object())
	}
	if slices.ContainsFunc(b.exports, func(x *Export) bool { return x.Comes > 0 && x.Leaves <= x.Comes }) {
		if e.Budget != nil && e.Budget.Rate > 0 {
			return health.ExportSlow.New("Raise its rate of %v or export less: more comes in than gets out.", e.Budget.Rate)
		}
		return health.ExportSlow.New("Get a faster line or export less: more comes in than gets out.")
	}
	var left time.Duration
	for _, x := range b.exports {
		l, ok := x.Left()
		switch {
		case ok:
		case e.Connected.IsZero() || now.Sub(e.Connected) <= maxLag: // no transfer rate is known yet
			return health.ExportBehind.New("Nothing to do: it begins to catch up.")
		default: // one large message may also take that long
			return health.ExportBehind.New("Check its rate, its line and its traffic of higher priority if this lasts: its export to %s does not advance.", x.Target())
		}
		left = max(left, l)
	}
	return health.ExportBehind.New("Nothing to do: in step again in %s.", Span(left))
}

// Refusing lists the exports of this edge whose streams refuse messages now. It is empty at a hub.
// A refusal counts for a minute, or for an hour while messages from before it still wait.
func (r *Report) Refusing() (list health.List) {
	if r.Here == "" || len(r.Edges) == 0 {
		return nil
	}
	for i := range r.Edges[0].Exports {
		x := &r.Edges[0].Exports[i]
		refused, lasts := x.Counts().Refused, time.Minute
		if x.Waiting > 0 && !x.Oldest.After(refused.Last) {
			lasts = time.Hour
		}
		if refused.Msgs > 0 && !x.Retired && r.Time.Sub(refused.Last).Abs() < lasts {
			list.Add(health.ExportRefusing.New("messages for %s are refused: if the log shows a violation, correct the permissions; "+
				"otherwise raise the limits of stream %s, or let its backlog reach the hub", x.Label(), x.Stream).Of(x.object()))
		}
	}
	return list
}
