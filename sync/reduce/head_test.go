package reduce

import (
	"errors"
	"maps"
	"testing"

	"petiole/internal/fleet/rule"
)

// Version 0.5 parses a head's rule as it stands.
func TestNewSyntaxIsStoredAsTooNew(t *testing.T) {
	for text, want := range map[string]error{
		"every=1h read=json stats=increase":          nil,
		"every=1h read=json stats=increase wrap=256": rule.ErrTooNew,
		"changes read=sparkplug":                     rule.ErrTooNew,
		"changes read=sparkplug good=0":              rule.ErrTooNew,
		"changes read=senml by=u":                    rule.ErrTooNew,
		"changes read=json fields=a[0]":              rule.ErrTooNew,
	} {
		parsed, err := rule.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		stored := New(parsed).Take().Head
		h, _ := decodeHead(stored)
		if _, err := rule.Parse(h.ruleText); !errors.Is(err, want) {
			t.Errorf("%q gives %v", h.ruleText, err)
		}
		r, err := Load(stored, maps.All(map[string][]byte{}))
		if shown, _, _ := ReadHead(stored); err != nil || r.Rule().String() != text || shown != text {
			t.Errorf("%q is loaded as %q: %v", text, shown, err)
		}
	}
}
