package export

import (
	"testing"
	"time"

	"petiole/internal/fleet"
)

type noStreams struct{ Sources }

func (noStreams) Stream(_, _ string) (Source, bool) { return nil, false }

// The edge itself deletes drained streams, and that must raise no alarm after a crash.
func TestCrashDuringAClientsDeletionIsReported(t *testing.T) {
	for _, deleting := range []bool{true, false} {
		r := &record{To: "OUT", crashed: true, Streams: []*streamLedger{{Deleting: deleting}}}
		ls := &Ledgers{sources: noStreams{}, records: []*record{r}}
		ls.locate(time.Now())
		v := (&Ledger{all: ls, record: r, first: true}).View()
		if v.Vanished.IsZero() == deleting || !v.Counts.Lost[fleet.Deleted].Unknown {
			t.Errorf("deleting is %v: got %+v", deleting, v)
		}
	}
}

func TestEachUncountedLossGetsItsOwnTime(t *testing.T) {
	r, now := &record{To: "OUT"}, time.Now()
	var last time.Time
	for _, loses := range []bool{false, true, false, true} {
		r = r.clone()
		if r.crashed = true; loses {
			r.Streams = append(r.Streams, &streamLedger{Memory: true})
		}
		ls := &Ledgers{sources: noStreams{}, records: []*record{r}}
		ls.locate(now)
		at := (&Ledger{all: ls, record: r, first: true}).View().Uncounted
		if at.Equal(last) == loses || r.urgent != loses {
			t.Errorf("a loss is %v: got %v after %v", loses, at, last)
		}
		last = at
	}
}
