package fleet

import (
	"strings"
	"testing"
)

func TestFailingImportComesBeforeLoss(t *testing.T) {
	lost, failing := Import{Stream: "A", Removed: true, Lost: 1}, Import{Stream: "B", Error: "no stream"}
	for want, e := range map[string]*Edge{
		"of A: it was removed": {Imports: []Import{lost}},
		"of B: no stream":      {Imports: []Import{lost, failing}},
	} {
		e.Online = true
		if got := new(Report).judge(e, false, 0).Advice; !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
