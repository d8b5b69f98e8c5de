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
		r := &record{Spec: Spec{To: "OUT"}, crashed: true, Streams: []*streamLedger{{balance: balance{Deleting: deleting}}}}
		ls := &Ledgers{sources: noStreams{}, records: []*record{r}}
		ls.locate(time.Now())
		v := (&Ledger{all: ls, record: r, first: true}).View()
		if v.Vanished.IsZero() == deleting || !v.Counts.Lost[fleet.Deleted].Unknown {
			t.Errorf("deleting is %v: got %+v", deleting, v)
		}
	}
}
