package cli

import (
	"strings"
	"testing"

	"petiole/internal/base/health"
	"petiole/node/ops/admin"
)

func TestFold(t *testing.T) {
	long := strings.Repeat("é", 90)
	for line, want := range map[string]string{
		long + " 123456789":           long + " 123456789",
		long + " 1234567890":          long + "\n    1234567890",
		"store  " + long + " is full": "store  " + long + " is\n       full",
		long + " run `hub edges`.":    long + " run\n    `hub edges`.",
		"a " + long + long:            "a\n  " + long + long,
	} {
		if got := fold(line, ScreenWidth); got != want {
			t.Errorf("got:\n%s\nwant:\n%s", got, want)
		}
	}
}

func TestScreenStatusPutsLossesFirstAndFoldsRuns(t *testing.T) {
	var list health.List
	add := func(code health.Code, edge, advice string) {
		c := code.New("edge %s: %s", edge, advice)
		c.Edge = edge
		list.Add(c)
	}
	for name := 'a'; name <= 'l'; name++ {
		add(health.LinkDown, string(name), "Call.")
	}
	add(health.ExportLost, "y", "Resend 1.")
	add(health.ExportLost, "z", "Resend 2.")
	list.Sort()
	const want = `hub has 14 problems

PROBLEMS
edge y: Messages were lost. Resend 1. [export_lost]
edge z: Messages were lost. Resend 2. [export_lost]
edges a, b, c, d, e, f, g, h, i, j and 2 more: The edge is not linked. Call. [link_down]
`
	var out strings.Builder
	if err := writeScreenStatus(&out, &admin.Status{Program: "hub", Conditions: list}); err != nil || !strings.HasPrefix(out.String(), want) {
		t.Errorf("%v:\n%s", err, &out)
	}
}

func TestScreenStatusBeginsWithTheFact(t *testing.T) {
	silent := health.LinkDown.New("edge a: b: Call the shop.")
	silent.Edge = "a: b"
	for want, list := range map[string]health.List{
		"hub is well\n\n": nil,
		"hub has 1 problem\n\nPROBLEMS\nedge a: b: The edge is not linked. Call the shop. [link_down]\n\n": {silent},
	} {
		var out strings.Builder
		if err := writeScreenStatus(&out, &admin.Status{Program: "hub", Conditions: list}); err != nil || !strings.HasPrefix(out.String(), want) {
			t.Errorf("%v:\n%s", err, &out)
		}
	}
}
