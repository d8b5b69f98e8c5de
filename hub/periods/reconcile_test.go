package periods

import (
	"slices"
	"testing"

	"petiole/internal/fleet/completeness"
)

func TestEqualTablesGetTheirSinksNames(t *testing.T) {
	sinks := []completeness.Block{{Sink: "a", Label: "table sales"}, {Sink: "b", Label: "table sales"}, {Sink: "c", Label: "table stock"}}
	var got []string
	for _, b := range withSinks(nil, sinks, completeness.Interval{}) {
		got = append(got, b.Label)
	}
	if want := []string{"table sales of sink a", "table sales of sink b", "table stock"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
