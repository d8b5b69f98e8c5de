package book

import (
	"testing"
	"time"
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
		"without a link":      {before: 90 * time.Second, after: 90 * time.Second, relink: true, want: gap},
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
			pc.Clock, pc.ledger.Waiting, pc.row.Mark.Mistimed = c.after, 0, s.now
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
		pc.row.Mark.Mistimed = s.now
		s.scan()
		s.wantAlarm(wantGap)
	}
}
