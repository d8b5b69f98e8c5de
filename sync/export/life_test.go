package export

import (
	"testing"
	"time"

	"petiole/internal/fleet"
)

// A loss keeps its cause when the cursor passes the gap before the next comparison.
func TestCauseBehindTheCursor(t *testing.T) {
	l := life{sending: true, read: 14, flying: 11}
	tally := Tally{Taken: 14}
	tally.Dropped, tally.DroppedAt = 6, 6
	l.compare(&tally, hints{}, time.Now())
	if got := l.ledger(); got.Lost[fleet.Dropped].Msgs != 3 || got.Waiting != 11 || got.Acknowledged() != 14 {
		t.Errorf("%+v", got)
	}
}
