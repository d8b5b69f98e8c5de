package export

import (
	"testing"

	"petiole/internal/jetstream/exportdata"
)

// An export that returns twice, and sends nothing in between, skips both ranges. A hub that lacks the
// export's own messages gets them again.
func TestCededRanges(t *testing.T) {
	st := State{Base: 1, History: []exportdata.ChainPoint{{Through: 3}}}
	if st.cede(0, 3) || !st.cede(0, 5) {
		t.Fatalf("ceded %v", st.Ceded)
	}
	st.Base, st.History = 6, nil
	st.cede(0, 9)
	st, err := DecodeState(st.Encode())
	if err != nil {
		t.Fatal(err)
	}
	for next, want := range map[uint64]uint64{3: 3, 4: 10, 9: 10, 11: 11} {
		if got := st.Skip(next); got != want {
			t.Errorf("from %d: %d, want %d", next, got, want)
		}
	}
}
