package sink

import (
	"slices"
	"testing"
)

func TestWhichPrefixesAreSavedAtOnce(t *testing.T) {
	row := func(w *writer) { w.followPrefixes("leeds") }
	for name, c := range map[string]struct {
		marks  *edgePositions
		event  func(*writer)
		want   []string
		urgent bool
	}{
		"a new edge":                   {nil, row, []string{"north"}, false},
		"the same prefix":              {&edgePositions{Prefixes: []string{"north"}}, row, []string{"north"}, false},
		"another prefix":               {&edgePositions{Prefixes: []string{"leeds"}}, row, []string{"leeds", "north"}, true},
		"a new edge after a lost save": {&edgePositions{}, (*writer).adoptPrefixes, []string{"north"}, true},
	} {
		w := &writer{Sink: &Sink{}, table: struct{ Table }{}, exports: &exportPositions{}}
		w.o.Prefixes = func(string) []string { return []string{"north"} }
		if c.marks != nil {
			put(&w.exports.Edges, "leeds", c.marks)
		}
		c.event(w)
		if got := w.exports.Edges["leeds"].Prefixes; !slices.Equal(got, c.want) || w.exports.urgent != c.urgent {
			t.Errorf("%s: got %q and urgent=%v, want %q and %v", name, got, w.exports.urgent, c.want, c.urgent)
		}
	}
}
