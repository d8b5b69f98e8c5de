package completeness

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"petiole/internal/fleet"
)

func TestDrift(t *testing.T) {
	const none, gap = "complete 12 waiting", "complete 11 gap:clock:0 12 waiting"
	_, local := start.In(time.Local).Zone()
	for name, c := range map[string]struct {
		before, after time.Duration // the error, half an hour apart
		zone          time.Duration // the edge's, from the hub's
		relink        bool
		want          string
	}{
		"fast":                {before: 90 * time.Second, after: 90 * time.Second, want: none},
		"corrected":           {before: 15 * time.Minute, want: none},
		"too fast":            {before: 16 * time.Minute, after: 16 * time.Minute, want: gap},
		"a day, and then not": {before: day, after: 90 * time.Second, want: gap},
		"never seen":          {want: gap},
		"another link":        {before: 90 * time.Second, after: 90 * time.Second, relink: true, want: none},
		"the edge's midnight": {before: 5 * time.Minute, after: 5 * time.Minute, zone: 11*time.Hour + 56*time.Minute, want: gap},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			offset := time.Duration(local) * time.Second
			s.now = start.Add(10*time.Hour - offset)
			pc := s.join("old")
			pc.Zone = int((offset + c.zone).Seconds())
			scanAfter := func(d time.Duration) {
				s.now = s.now.Add(d)
				s.scan()
			}
			scanAfter(time.Hour)
			pc.Clock, pc.ledger.Waiting = c.before, 1
			scanAfter(30 * time.Minute)
			if c.relink {
				pc.link()
			}
			pc.Clock, pc.ledger.Waiting, pc.row.Watermark.Mistimed = c.after, 0, s.now
			scanAfter(30 * time.Minute)
			periods := Periods([]Statement{s.Statement()})
			for i := range periods[:len(periods)-1] {
				periods[i].Until = periods[i].Until.Add(offset)
			}
			if got := format(periods); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestDriftAtTheHubsMidnight(t *testing.T) {
	midnight := time.Date(2027, 1, 2, 0, 0, 0, 0, time.Local)
	_, local := midnight.Zone()
	for after, wantGap := range map[time.Duration]bool{4 * time.Minute: true, 6 * time.Minute: false} {
		s := newShop(t)
		s.now = midnight.Add(after)
		pc := s.join("old")
		pc.Zone, pc.Clock = (local+6*60*60)%(12*60*60), 5*time.Minute
		s.scan()
		s.now = s.now.Add(15 * time.Minute)
		pc.row.Watermark.Mistimed = s.now
		s.scan()
		s.wantAlarm(wantGap)
	}
}

// A shop is off at night, and its first answer of the morning reports wrong times.
func TestDriftAfterANight(t *testing.T) {
	at := func(d time.Duration) time.Time { return time.Date(2027, 1, 5, 0, 0, 0, 0, time.Local).Add(d) }
	backlog := func(first, last time.Duration) fleet.Arrivals {
		return fleet.Arrivals{Msgs: 2, First: at(first), Last: at(last)}
	}
	const evening, morning = -4 * time.Hour, 8 * time.Hour
	for name, c := range map[string]struct {
		leaves  time.Duration
		cut     bool // and not stopped
		backlog fleet.Arrivals
		relink  bool // before that answer
		restart bool // of the hub, at night
		wantGap bool
	}{
		"sales on the link":              {leaves: evening},
		"sales just before the link":     {leaves: evening, backlog: backlog(morning-time.Minute, morning)},
		"the wall switch":                {leaves: evening, cut: true},
		"a second link":                  {leaves: evening, relink: true},
		"a restarted hub":                {leaves: evening, restart: true},
		"a sale after midnight":          {leaves: evening, backlog: backlog(time.Minute, morning), wantGap: true},
		"the same, and a second link":    {leaves: evening, backlog: backlog(time.Minute, morning), relink: true, wantGap: true},
		"a time of yesterday":            {leaves: evening, backlog: backlog(evening, evening), wantGap: true},
		"a time of tomorrow":             {leaves: evening, backlog: backlog(morning, morning+day), wantGap: true},
		"a link until midnight":          {leaves: -time.Minute, cut: true, wantGap: true},
		"a link of which the hub forgot": {leaves: evening, cut: true, restart: true, wantGap: true},
	} {
		for _, clock := range []time.Duration{-90 * time.Second, 90 * time.Second} {
			t.Run(fmt.Sprint(name, "/", clock), func(t *testing.T) {
				s := newShop(t)
				scanAt := func(d time.Duration) {
					s.now = at(d)
					s.scan()
				}
				s.now = at(-6 * time.Hour)
				pc := s.join("old")
				_, pc.Zone = s.now.Zone()
				pc.Clock = clock
				scanAt(c.leaves - 10*time.Minute)
				s.now = at(c.leaves)
				if c.cut {
					pc.cut()
				} else {
					pc.stop()
				}
				scanAt(c.leaves)
				if c.restart {
					record := s.record()
					s.Log = &Log{}
					if err := json.Unmarshal(record, s.Log); err != nil {
						t.Fatal(err)
					}
				}

				s.now = at(morning)
				pc.link()
				pc.arrivals, pc.ledger.Waiting = c.backlog, 1
				scanAt(morning + time.Second)
				if c.relink {
					pc.link()
					pc.arrivals = fleet.Arrivals{}
				}
				pc.ledger.Waiting, pc.row.Watermark.Mistimed = 0, s.now
				scanAt(morning + time.Minute)
				s.wantAlarm(c.wantGap)

				s.closeGaps()
				pc.row.Watermark.Mistimed = s.now
				scanAt(morning + time.Hour)
				s.wantAlarm(false)
			})
		}
	}
}
