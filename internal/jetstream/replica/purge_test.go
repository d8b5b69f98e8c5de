package replica

import (
	"fmt"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/storage/memstore"
)

// A purge with a wildcard and Keep is spread over several records: the first only starts it and
// removes no messages.
func TestPurgeWithKeepGoesInPieces(t *testing.T) {
	for keep, want := range map[uint64]command.Purge{1: {Subject: "s.*", Seq: 99}, 7: {Subject: "s.*", Seq: 87}, 51: {Seq: 1}} {
		rec := &catalog.Record{Name: "S", UID: make([]byte, 16), Config: api.StreamConfig{Name: "S", MaxMsgSize: -1}}
		r, err := Open(&Env{SweepSlice: 10}, rec, memstore.New(), func(int, int64) {})
		if err != nil {
			t.Fatal(err)
		}
		for i := range 50 {
			for _, subject := range []string{fmt.Sprint("s.", i%3), "other"} {
				r.Machine.Apply((&command.Publish{Time: 1, Subject: subject}).AppendTo(nil))
			}
		}
		cmd := r.PlanPurge(command.Purge{Subject: "s.*", Keep: keep})
		if res := r.Machine.Apply(cmd.AppendTo(nil)); *cmd != want || res.Removed > 0 || res.Fatal != nil {
			t.Errorf("keep %d: %+v removes %d at once, %v; want %+v", keep, *cmd, res.Removed, res.Fatal, want)
		}
	}
}
