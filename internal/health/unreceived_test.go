package health

import (
	"strings"
	"testing"
)

func TestUnreceivedSaysWhatItLeavesOut(t *testing.T) {
	var u Unreceived
	for seq := range uint64(maxRuns + 1) {
		u.Add(2*seq + 1)
	}
	u = u.join(Unreceived{Seqs: "41-43"}) // a crash repeats the last batch
	if text := u.Advice(); !strings.Contains(text, ": 3, 5,") || !strings.Contains(text, " 39, 41-43, and earlier ones") {
		t.Errorf("the advice is %q", text)
	}
}
