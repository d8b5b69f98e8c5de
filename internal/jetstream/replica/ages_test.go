package replica

import (
	"slices"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
	"petiole/storage/memstore"
)

// If an older version stored messages without recording their ages, the ages are estimated from the
// timestamps, excluding known jumps of the wall clock. If the time since the last message is
// implausibly long, it does not count.
func TestEstimateTimeIndex(t *testing.T) {
	const hour = int64(time.Hour)
	times := []int64{hour, 2 * hour, 1000 * hour, 1001 * hour}
	seqAt := func(at int64) uint64 {
		i, _ := slices.BinarySearch(times, at)
		return uint64(i) + 1
	}
	leaps := []clock.Jump{{Was: 3 * hour, Wall: 999 * hour}}
	for _, tc := range []struct {
		name  string
		now   int64
		leaps []clock.Jump
		ages  []int64 // the expected age of each message, in hours
	}{
		{"as the times say", 1002 * hour, nil, []int64{1001, 1000, 2, 1}},
		{"a leap", 1002 * hour, leaps, []int64{5, 4, 2, 1}},
		{"quiet for two days", 1049 * hour, leaps, []int64{4, 3, 1, 0}},
		{"set back", 500 * hour, nil, []int64{1000, 999, 1, 0}},
	} {
		stored := tc.now - clock.TrustedElapsed(times[3], tc.now)
		marks := estimateTimeIndex(times[3], stored, 5, tc.leaps, seqAt)
		st := memstore.New()
		cfg := api.StreamConfig{Name: "S", Subjects: []string{"s"}, MaxMsgs: -1, MaxBytes: -1, MaxMsgsPer: -1, MaxMsgSize: -1, MaxAge: 1}
		m, err := stream.New(cfg, [16]byte{1}, st)
		if err != nil {
			t.Fatal(err)
		}
		for _, at := range times {
			m.Apply((&command.Publish{Time: at, Subject: "s"}).AppendTo(nil))
		}
		m.BackfillAges(marks, 5, stored)
		for i, want := range tc.ages {
			at, _ := m.NextExpiry()
			if got := tc.now + 1 - at; got != want*hour {
				t.Errorf("%s: message %d is %v old, want %dh", tc.name, i+1, time.Duration(got), want)
			}
			m.Apply((&command.DeleteMsg{Seq: uint64(i) + 1}).AppendTo(nil))
		}
	}
}
