package health

import (
	"strings"
	"testing"
)

func TestUnreceivedSaysWhatItLeavesOut(t *testing.T) {
	var seqs []uint64
	for seq := range uint64(maxRuns + 1) {
		seqs = append(seqs, 2*seq+1)
	}
	u := UnreceivedOf("CMD", seqs).join(UnreceivedOf("CMD", []uint64{41, 42, 43})) // a crash repeats the last batch
	if text := u.Advice(); !strings.Contains(text, ": 3, 5,") || !strings.Contains(text, " 39, 41-43, and earlier ones") {
		t.Errorf("the advice is %q", text)
	}
}

func TestUnreceivedListsEachSequenceOnce(t *testing.T) {
	u := UnreceivedOf("CMD", []uint64{3, 5, 9}).join(UnreceivedOf("CMD", []uint64{1, 3, 4, 9}))
	if want := (Unreceived{Stream: "CMD", Seqs: "1 3-5 9"}); u != want {
		t.Errorf("got %+v, want %+v", u, want)
	}
}
