package unstored

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/base/subject"
)

var start = time.Date(2027, 1, 2, 0, 0, 0, 0, time.UTC)

func acknowledged(subj string, cause Cause, second int) Entry {
	return One(Key{Subject: subj, Cause: cause, Acknowledged: true}, "press", start.Add(time.Duration(second)*time.Second))
}

func TestFullListStillCoversEachMessage(t *testing.T) {
	r, l := rand.New(rand.NewPCG(1, 2)), Open(Record{}, start)
	added := []Entry{acknowledged("long."+strings.Repeat("x", 1000), NoStream, 0)}
	for i := range 5000 {
		tokens := []string{fmt.Sprint(r.IntN(20)), fmt.Sprint(r.IntN(50)), fmt.Sprint(r.Int())}
		added = append(added, acknowledged(strings.Join(tokens[:1+r.IntN(3)], "."), []Cause{NoStream, Denied}[i%2], i))
	}
	for _, e := range added {
		l.Add(e)
	}
	l.Settle(start)
	entries := l.Record(start).Entries
	var total TimedCount
	for _, e := range entries {
		total.Add(e.TimedCount)
	}
	if len(entries) > maxEntries || total.Msgs != uint64(len(added)) {
		t.Fatalf("%d entries have %d messages", len(entries), total.Msgs)
	}
	for _, m := range added {
		covers := func(e Entry) bool {
			inTime := !m.First.Before(e.First) && !m.Last.After(e.Last)
			return inTime && e.Cause == m.Cause && len(e.Subject) <= maxName && subject.Matches(e.Subject, m.Subject)
		}
		if !slices.ContainsFunc(entries, covers) {
			t.Fatalf("no entry covers %+v", m)
		}
	}
}

func TestMergeKeepsOtherSubjectsApart(t *testing.T) {
	l := Open(Record{}, start)
	l.Add(acknowledged("plant.press", NoStream, 0))
	for i := range 1000 {
		l.Add(acknowledged(fmt.Sprint("plant.hmi.", i), NoStream, 1))
	}
	if got := l.Record(start).Entries; len(got) != 2 || got[0].Subject != "plant.hmi.>" || got[1].Subject != "plant.press" {
		t.Errorf("got %+v", got)
	}
}

func TestWhatACrashLeaves(t *testing.T) {
	l, restart := Open(Record{}, start), start.Add(time.Hour)
	for _, c := range []struct {
		Entry
		save bool
	}{
		{One(Key{Subject: "refund", Cause: NoResponders}, "", start), false},
		{acknowledged("a", NoStream, 1), true},
		{acknowledged("b", NoStream, 2), false},
		{acknowledged("c", Denied, 3), true},
		{acknowledged("c", Denied, 4), false},
	} {
		if got := l.Add(c.Entry); got != c.save {
			t.Errorf("%+v needs a write: %v", c.Entry, got)
		}
	}
	wantDoubts := func(want ...Cause) {
		t.Helper()
		var got []Cause
		for _, e := range Open(l.Record(start), restart).Record(restart).Entries {
			if e.Uncounted > 0 && e.Last.Equal(restart) {
				got = append(got, e.Cause)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("a crash doubts %v, want %v", got, want)
		}
	}
	l.Settle(start.Add(SettleAfter))
	wantDoubts(Denied, Crashed)
	l.Settle(start.Add(2 * SettleAfter))
	wantDoubts(Crashed)
	l.Stop()
	wantDoubts()
}
