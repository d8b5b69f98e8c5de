package plan

import (
	"strings"
	"testing"
)

func TestMistakesInTheNamesOfImports(t *testing.T) {
	for want, imports := range map[string][]Import{
		"object store":               {{Stream: "OBJ_A", As: "OBJ_B"}},
		"delivers":                   {{Stream: "A", As: "B", Deliver: true}},
		"not a bucket's name":        {{Stream: "KV_A", As: "KV_b.c"}},
		"not for ordinary streams":   {{Stream: "A", As: "KV_B"}},
		"not a stream name":          {{Stream: "A", As: "b c"}},
		"both have the name B":       {{Stream: "A", As: "B"}, {Stream: "B"}},
		`"A" overlaps "A"`:           {{Stream: "A", As: "B"}, {Stream: "A", As: "C"}},
		"both imported and exported": {{Stream: "A", As: "SALES"}},
	} {
		p := Plan{Imports: imports, Exports: []Export{{Stream: "SALES", To: "ALL"}}}
		if err := p.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestDenyCoversBothNames(t *testing.T) {
	for _, denied := range []string{"$KV.A.>", "$KV.B.>"} {
		s := Merge(&Local{Deny: []string{denied}}, &Plan{Imports: []Import{{Stream: "KV_A", As: "KV_B"}}})
		if len(s.Imports) > 0 || !s.Refuses("KV_B") {
			t.Errorf("deny %s leaves %v", denied, s.Imports)
		}
	}
}
