package fleet

import (
	"strings"
	"testing"
)

func TestLossDoesNotHideFailingImport(t *testing.T) {
	e := &Edge{Online: true, Imports: []Import{{Stream: "A", Removed: true, Lost: 1}, {Stream: "B", Error: "no stream"}}}
	got := new(Report).judge(e, false, 0).Conditions
	if len(got) != 2 || !strings.Contains(got[0].Text, "of A: it was removed") || !strings.Contains(got[1].Text, "of B: no stream") {
		t.Errorf("got %+v", got)
	}
}
