package erasure

import (
	"testing"
	"time"

	"petiole/storage"
)

func TestGoneBefore(t *testing.T) {
	const day = int64(Every)
	now := time.Unix(0, 10*day+5)
	holding := storage.State{Msgs: 3, First: 8, Last: 10, FirstTime: 700, LastTime: 900}
	empty := storage.State{First: 11, Last: 10, LastTime: 900}
	for name, c := range map[string]struct {
		progress Progress
		state    storage.State
		want     int64
	}{
		"nothing was ever removed":    {Progress{}, storage.State{Msgs: 3, First: 1, Last: 3, FirstTime: 100}, 100},
		"nothing is overwritten":      {Progress{}, holding, 0},
		"more was removed since":      {Progress{Removed: 5, Before: 500}, holding, 500},
		"all removed is overwritten":  {ProgressFor(&holding), holding, 700},
		"an idle stream follows days": {ProgressFor(&empty), empty, 10 * day},
		"emptied today":               {Progress{Removed: 10}, storage.State{Last: 10, LastTime: 10*day + 2}, 10*day + 1000},
		// A backlog gets the time of the stream's last message.
		"a late message has come and gone": {ProgressFor(&empty), storage.State{First: 12, Last: 11, LastTime: 900}, 900},
	} {
		var saved Progress
		if err := saved.Decode(c.progress.Encode()); err != nil {
			t.Fatal(err)
		}
		if got := saved.GoneBefore(&c.state, time.Unix(0, 9*day), now); got.IsZero() != (c.want == 0) || !got.IsZero() && got.UnixNano() != c.want {
			t.Errorf("%s: got %v, want %d ns", name, got, c.want)
		}
	}
}

func TestEmptyStreamVouchesUpToItsStart(t *testing.T) {
	empty := storage.State{First: 11, Last: 10, LastTime: 900}
	now := time.Unix(0, int64(10*Every+time.Hour))
	earlier, later := now.Add(-time.Minute), now.Add(time.Minute)
	for started, want := range map[time.Time]time.Time{earlier: earlier, later: now} {
		if got := ProgressFor(&empty).GoneBefore(&empty, started, now); !got.Equal(want) {
			t.Errorf("after a start at %v: got %v", started, got)
		}
	}
}
