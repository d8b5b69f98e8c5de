package tracker

import (
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
)

const (
	// watermarkEvery meets the midnight of every time zone.
	watermarkEvery = 15 * time.Minute
	// askAgain is the pause between two questions on demand for the same time.
	askAgain = 10 * time.Second
)

// question is the latest request for a watermark on a link.
type question struct {
	fleet.Link
	shop  shop
	asked time.Time // zero before the first
}

// followLinks makes bs.links the links that are up.
func (bs *completenessLogs) followLinks(links []fleet.Edge) {
	up := make(map[id]*question, len(links))
	for i := range links {
		e := &links[i]
		if !e.Online {
			continue
		}
		q := bs.links[idOf(e)]
		if q == nil || !q.Connected.Equal(e.Connected) {
			q = &question{Account: e.Account, Edge: e.ID, Connected: e.Connected}
		}
		q.shop, _ = bs.roster.shopOf(e)
		up[idOf(e)] = q
	}
	bs.links = up
}

// wantsWatermark reports whether a line needs a later question than the one at the time asked.
type wantsWatermark func(now, asked time.Time, b *completeness.Log, l *completeness.Line) bool

// watermarkDue is the [wantsWatermark] of each scan.
func (bs *completenessLogs) watermarkDue(now, asked time.Time, b *completeness.Log, l *completeness.Line) bool {
	due := fleet.Later(now.Truncate(watermarkEvery), l.Void())
	if w := bs.streams[streamOf(b)]; w != nil {
		due = fleet.Later(due, w.Since)
	}
	setBack := asked.Sub(now) > time.Minute
	table := bs.t.timetable(b.Edge)
	return l.End == "" && (asked.Before(due) && !due.After(now) || setBack || table.ShutSince(asked, now))
}

// ask sends one notice to the links of which a line wants a watermark.
func (bs *completenessLogs) ask(now time.Time, wants wantsWatermark) {
	notice := fleet.WatermarkNotice{Time: completeness.Stamp(now)}
	due := map[id]*question{}
	bs.mu.Lock()
	for _, q := range bs.links {
		wanted := slices.ContainsFunc(bs.byShop[q.shop], func(b *completeness.Log) bool {
			l := b.Line(q.Edge)
			return l != nil && wants(notice.Time, q.asked, b, l)
		})
		if wanted {
			notice.Links, due[id{q.Account, q.Edge}] = append(notice.Links, q.Link), q
		}
	}
	bs.mu.Unlock()
	if len(due) == 0 {
		return
	}
	reached := bs.o.Ask(notice)
	bs.mu.Lock()
	defer bs.mu.Unlock()
	for _, l := range reached {
		if q := due[id{l.Account, l.Edge}]; q != nil {
			q.asked = notice.Time
		}
	}
}
