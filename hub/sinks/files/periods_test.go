package files

import (
	"errors"
	"testing"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/completeness"
)

// writePeriods gives one shop a state, and names that in the position.
func (w *writer) writePeriods(state completeness.State) (err error) {
	w.position.State.Periods.Digest = string(state)
	w.position, err = w.WritePeriods(w.t.Context(), w.position, sink.Periods{"ely": {{State: state}}}, nil)
	return err
}

func TestPeriodsChangeWithTheirPosition(t *testing.T) {
	for step, done := 1, false; !done; step++ {
		for seed := range 8 {
			disk := newDisk(t, uint64(100*step+seed))
			w := newWriter(t, disk)
			must(t, w.fill(1))
			must(t, w.writePeriods(completeness.Waiting))
			disk.CutAtNth(step)
			done = w.writePeriods(completeness.Complete) == nil
			w = newWriter(t, disk.PowerCut())
			must(t, w.open())
			all, err := w.ReadPeriods(t.Context())
			want := completeness.State(w.position.State.Periods.Digest)
			if err != nil || len(all["ely"]) != 1 || all["ely"][0].State != want || done && want != completeness.Complete {
				t.Fatalf("step %d, seed %d: read %v, %v; the position has %s", step, seed, all, err, want)
			}
		}
	}
}

func TestOtherPeriodsAreNoticed(t *testing.T) {
	w := newWriter(t, newDisk(t, 1))
	must(t, w.fill(1))
	must(t, w.writePeriods(completeness.Waiting))
	for state, want := range map[completeness.State]bool{completeness.Waiting: true, completeness.Complete: false} {
		if got, err := w.HasPeriods(t.Context(), sink.Periods{"ely": {{State: state}}}, completeness.Interval{}); err != nil || got != want {
			t.Errorf("%s: got %v, %v", state, got, err)
		}
	}
}

func TestDeposedWriterLeavesThePeriods(t *testing.T) {
	disk := newDisk(t, 1)
	deposed, w := newWriter(t, disk), newWriter(t, disk)
	must(t, deposed.fill(1))
	must(t, w.open())
	must(t, w.writePeriods(completeness.Waiting))
	if err := deposed.writePeriods(completeness.Complete); !errors.Is(err, sink.ErrConflict) {
		t.Errorf("got %v, want a conflict", err)
	}
	const want = `[
{"edge":"ely","since":"-infinity","until":"infinity","state":"waiting","cause":null,"missing":null,"closed_by":null,"closed_at":null,"reason":null}
]
`
	if got := string(disk.Contents("/out/.sink/periods.json")); got != want {
		t.Errorf("the file has %s", got)
	}
}
