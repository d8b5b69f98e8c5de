package broker

import (
	"encoding/json"
	"testing"
)

func TestPositionKeepsNotesReadableForOlderNodes(t *testing.T) {
	const old = `{"stored":{"edge":"york"}}`
	want := Position{Stream: 1 << 63, Epoch: 2, Seq: 3, Mixed: true}
	doc := withPosition([]byte(old), want)
	var n note
	if err := json.Unmarshal(doc, &n); err != nil || n.Stored.Edge != "york" {
		t.Errorf("an older node reads %s as %+v: %v", doc, n, err)
	}
	for in, want := range map[string]Position{string(doc): want, old: {}} {
		if rest, at := cutPosition([]byte(in)); string(rest) != old || at != want {
			t.Errorf("%s has the position %+v, and the fields %s", in, at, rest)
		}
	}
}
