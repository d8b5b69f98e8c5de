package export

import (
	"testing"
	"time"

	"petiole/internal/fleet"
)

// A lost message is attributed to the right cause even if the cursor has already read past it when
// the ledger is next compared with the stream.
func TestCauseBehindTheCursor(t *testing.T) {
	l := streamLedger{sending: true, read: 14, inFlight: 11}
	tally := Tally{Taken: 14}
	tally.Dropped, tally.DroppedAt = 6, 6
	l.compare(&tally, hints{}, time.Now())
	if got := l.ledger(); got.Lost[fleet.Dropped].Msgs != 3 || got.Waiting != 11 || got.Acknowledged() != 14 {
		t.Errorf("%+v", got)
	}
}

// A message that a client deletes counts as lost, even in a stream that replaces messages, unless
// the stream is a bucket.
func TestDeletedOrSuperseded(t *testing.T) {
	for _, c := range []struct {
		bucket              bool
		at, counted         uint64 // at is the stream's DeletedAt; counted is the DeletedAt that the ledger had saved before a crash
		deleted, superseded uint64
	}{{false, 10, 0, 3, 2}, {true, 10, 0, 0, 5}, {false, 0, 0, 0, 5}, {false, 10, 10, 0, 5}} {
		l := streamLedger{balance: balance{DeletedAt: c.counted}}
		tally := Tally{Taken: 10, Pending: 5}
		tally.Deleted, tally.DeletedAt = 3, c.at
		l.compare(&tally, hints{replaces: true, bucket: c.bucket}, time.Now())
		if got := l.ledger(); got.Lost[fleet.Deleted].Msgs != c.deleted || got.Superseded != c.superseded {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}
