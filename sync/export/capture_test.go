package export

import (
	"reflect"
	"strings"
	"testing"

	"petiole/internal/base/subject"
)

// Each subject of an export is read from the existing stream that stores it, or else from a stream
// created for the export.
func TestSplit(t *testing.T) {
	pos := []string{"pos.>", "stock.*.count"}
	for name, c := range map[string]struct {
		streams []local
		want    []part
	}{
		"nothing there":           {nil, []part{{"", pos}}},
		"one has all":             {[]local{{name: "A", subjects: []string{"a"}}, {name: "SHOP", subjects: []string{"pos.>", "stock.>"}}}, []part{{"SHOP", pos}}},
		"under other subjects":    {[]local{{name: "SHOP", subjects: []string{"pos.>", "stock.>"}, mapped: true}}, []part{{"", pos}}},
		"two have one each":       {[]local{{name: "STOCK", subjects: []string{"stock.>"}}, {name: "POS", subjects: pos[:1]}}, []part{{"POS", pos[:1]}, {"STOCK", pos[1:]}}},
		"one has one":             {[]local{{name: "STOCK", subjects: []string{"stock.>"}}}, []part{{"", pos[:1]}, {"STOCK", pos[1:]}}},
		"one has part of one":     {[]local{{name: "TILL", subjects: []string{"pos.1.*"}}}, []part{{"", pos}}},
		"made for another export": {[]local{{name: "EXPORT_ORDERS", subjects: pos, of: "ORDERS"}}, []part{{"", pos}}},
	} {
		if got := split(subject.SetOf(pos...), c.streams); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestSurvey(t *testing.T) {
	streams := []local{
		{name: "OTHER", subjects: []string{"x"}},
		{name: "TILL", subjects: []string{"pos.1"}},
		{name: "EXPORT_OLD", subjects: []string{"pos.2"}, of: "OLD"},
		{name: "EXPORT_ORDERS", subjects: []string{"pos.3"}, of: "ORDERS"},
		{name: "EXPORT_SALES", subjects: []string{"y"}, of: "SALES"},
	}
	got := survey("SALES", subject.SetOf("pos.>"), streams, func(to string) bool { return to != "OLD" })
	if want := (site{&streams[4], []string{"EXPORT_OLD"}, []string{"TILL", "EXPORT_ORDERS"}}); !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, want %+v", got, want)
	}
}

func TestWiden(t *testing.T) {
	for _, c := range [][4]string{ // each case lists widen's arguments (subject, bounds, patterns to avoid) and the expected result
		{"a.b.c", "", "x.>", "a.>"}, {"a.b.c", "", "a.x.>", "a.b.>"}, {"a.b.c", "", "a.*.x", "a.b.c"}, {"a.b.c", "a.b.>", "x", "a.b.>"}, {"a", "", "x", "a"},
	} {
		if got := widen(c[0], strings.Fields(c[1]), strings.Fields(c[2])); got != c[3] {
			t.Errorf("%q: %q", c, got)
		}
	}
}
