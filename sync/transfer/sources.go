package transfer

import (
	"time"

	"petiole/internal/base/health"
	"petiole/storage"
	"petiole/sync/export"
	"petiole/sync/watch"
)

// openWatches gives a feed to each exporter whose sources are watched.
func (s *Sender) openWatches() {
	s.watches = watch.NewSet(s.opts.States, s.log)
	for _, x := range s.exports {
		c := &x.conf
		x.feed = s.watches.Add(watch.Export{
			Account: c.Account, Stream: c.Stream, To: c.To, Subjects: c.set(), ExportSettings: c.ExportSettings,
			Locate: x.place, EndHolds: x.endHolds,
		})
	}
	s.watches.Load()
}

// Watches returns the tables of the machines behind the exports.
func (s *Sender) Watches() *watch.Set { return s.watches }

func (x *exporter) place() watch.Place {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.src == nil || !x.loaded || x.state.UID != x.src.UID() {
		return watch.Place{}
	}
	return watch.Place{Source: x.src, Only: x.found.Only, Through: x.through, Draining: x.found.Draining}
}

// watchCursor passes the messages that c reads from src to the export's feed, if it has one.
func (x *exporter) watchCursor(c *export.Cursor, src export.Source) {
	if uid := src.UID(); x.feed != nil {
		c.Observe(func(m storage.Message) { x.feed.Observe(uid, m) })
	}
}

// ClockConditions says whether the clock is behind the readings of a rule. That is only a note, because the edge
// cannot tell a slow clock from one that was ahead. Its hub can.
func (s *Sender) ClockConditions() health.List {
	for _, x := range s.exports {
		src := x.place().Source
		clock, ok := src.(interface{ Now() time.Time })
		if !ok || x.conf.Reduce == "" {
			continue
		}
		if newest := time.Unix(0, src.DurableState().LastTime); newest.Sub(clock.Now()) > time.Minute {
			return health.List{health.ClockBehind.New("the clock is behind readings that the edge has stored at %s; if it is slow, summaries get wrong times: switch on time synchronisation",
				newest.UTC().Format("2006-01-02 15:04 MST"))}
		}
	}
	return nil
}
