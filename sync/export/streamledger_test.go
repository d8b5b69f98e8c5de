package export

import (
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/frame"
)

// A lost message is attributed to the right cause even if the cursor has already read past it when
// the ledger is next compared with the stream.
func TestCauseBehindTheCursor(t *testing.T) {
	l := streamLedger{sending: true, read: 14, inFlight: 11}
	tally := StreamTally{Taken: 14}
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
		l := streamLedger{DeletedAt: c.counted}
		tally := StreamTally{Taken: 10, Pending: 5}
		tally.Deleted, tally.DeletedAt = 3, c.at
		l.compare(&tally, hints{replaces: true, bucket: c.bucket}, time.Now())
		if got := l.ledger(); got.Lost[fleet.Deleted].Msgs != c.deleted || got.Superseded != c.superseded {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}

// More stored than accepted counts as possible duplicates, unless a new ledger, a restore or another hub explains it.
func TestSurplus(t *testing.T) {
	first := frame.NextIncarnation(1, false)
	second, renewed := frame.NextIncarnation(first, false), frame.NextIncarnation(first, true)
	for _, c := range []struct {
		name       string
		known      bool // the ledger has had a response of the hub
		hub, sent  uint64
		duplicates uint64
	}{
		{"the same hub", true, first, second, 10},
		{"a new ledger", false, first, second, 0},
		{"a restored edge", true, first, renewed, 0},
		{"another hub", true, 1, second, 0},
	} {
		var l streamLedger
		if c.known {
			l.resume(&frame.Position{}, false, fleet.HubDeleted, &Decision{Action: Start, Next: 1, State: State{Incarnation: first}}, &StreamTally{}, time.Now())
			l.pause()
		}
		d := &Decision{Action: Continue, Next: 16, State: State{Incarnation: c.sent}}
		l.resume(&frame.Position{Incarnation: c.hub, Through: 15, Msgs: 25}, true, fleet.HubRestored, d, &StreamTally{Taken: 15}, time.Now())
		if got := l.ledger(); got.PossibleDuplicates.Msgs != c.duplicates || got.Acknowledged() != 25-c.duplicates || got.Waiting != 0 || got.Recent(time.Now()) != (c.duplicates > 0) {
			t.Errorf("%s: %+v", c.name, got)
		}
	}
}

// When acknowledgements were lost, the hub's position tells which of the removed messages it has.
func TestResolve(t *testing.T) {
	for _, c := range []struct {
		name             string
		removals         []removal
		superseded       uint64
		stored           uint64 // the hub has the first messages, without gaps
		dropped, deleted uint64
	}{
		{"superseded, then the stream deleted", []removal{{fleet.Deleted, 2, 0}}, 19, 10, 0, 2},
		{"superseded, then purged", []removal{{fleet.Deleted, 2, 21}}, 19, 10, 0, 2},
		{"purged, then superseded", []removal{{fleet.Deleted, 10, 10}}, 9, 10, 0, 0},
		{"purged twice", []removal{{fleet.Deleted, 10, 10}, {fleet.Deleted, 2, 21}}, 9, 10, 0, 2},
		{"purged, then dropped", []removal{{fleet.Deleted, 10, 10}, {fleet.Dropped, 3, 13}}, 0, 8, 3, 2},
		{"the newest deleted, then dropped", []removal{{fleet.Deleted, 1, 20}, {fleet.Dropped, 5, 5}, {fleet.Dropped, 7, 12}}, 0, 10, 2, 1},
	} {
		l := streamLedger{Synced: true}
		l.Counts.Superseded, l.Doubt.Superseded = c.superseded, c.superseded
		for _, r := range c.removals {
			l.removed(r, time.Now())
		}
		left := l.resolve(c.stored, c.stored)
		if lost := &l.Counts.Lost; left != 0 || lost[fleet.Dropped].Msgs != c.dropped || lost[fleet.Deleted].Msgs != c.deleted {
			t.Errorf("%s: %d unexplained, %q", c.name, left, l.Counts.Details())
		}
	}
}

// A deleted key explains one loss, even if the link then breaks with superseded messages in flight.
func TestStaleKeyCountsOnce(t *testing.T) {
	l := streamLedger{sending: true, read: 2, inFlight: 2}
	tally := StreamTally{Taken: 4, Pending: 1}
	tally.Keys, tally.KeysAt = 1, 4
	for range 2 {
		l.compare(&tally, hints{replaces: true, bucket: true}, time.Now())
		l.pause()
	}
	if got := l.ledger(); got.Lost[fleet.StaleKeys].Msgs != 1 || got.Superseded != 2 {
		t.Errorf("%+v", got)
	}
}
