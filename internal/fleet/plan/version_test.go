package plan

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

// A released program learns no option. A release adds its options here.
func TestReleasedOptions(t *testing.T) {
	const want = "prefix origin keep on_full outbox reduce priority schedule max_bytes no_retain " +
		"duplicate_window protect deliver expect_each as raw_to"
	var keys []string
	for _, o := range Options {
		if o.Since <= Oldest {
			keys = append(keys, o.Key)
		}
	}
	if got := strings.Join(keys, " "); got != want {
		t.Errorf("the predecessor knows %s, not %s: give a new option the next version", want, got)
	}
}

func TestEveryOptionHasARow(t *testing.T) {
	for kind, c := range map[Kinds]struct {
		entry  any
		others string
	}{OfExport: {Export{}, "subjects except stream to"}, OfImport: {Import{}, "stream filter prefix orders"}, OfLive: {Live{}, "up down broadcast"}} {
		var unlisted []string
		for _, field := range reflect.VisibleFields(reflect.TypeOf(c.entry)) {
			key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if !field.Anonymous && !slices.ContainsFunc(Options, func(o Option) bool { return o.Key == key && o.Kinds&kind != 0 }) {
				unlisted = append(unlisted, key)
			}
		}
		if got := strings.Join(unlisted, " "); got != c.others {
			t.Errorf("Options lacks %s of %T, but may lack only %s", got, c.entry, c.others)
		}
	}
}

// The test pretends that the next version has introduced the priority.
func TestOptionOfTheNextVersion(t *testing.T) {
	const next = Oldest + 1
	row := &Options[slices.IndexFunc(Options, func(o Option) bool { return o.Key == "priority" })]
	row.Since = next
	t.Cleanup(func() { row.Since = 0 })

	for name, c := range map[string]struct {
		plan Plan
		want string
	}{
		"export":  {Plan{Exports: []Export{{}, {Priority: "high"}}}, "priority"},
		"import":  {Plan{Imports: []Import{{Priority: "high"}}}, "priority"},
		"live":    {Plan{Live: []Live{{Priority: "high"}}}, "priority"},
		"without": {Plan{Exports: []Export{{Keep: "1d"}}}, ""},
	} {
		for version, want := range map[Version]string{0: c.want, Oldest: c.want, next: ""} {
			if got := c.plan.Beyond(version); got != want {
				t.Errorf("%s: version %d lacks %q, want %q", name, version, got, want)
			}
		}
	}
}
