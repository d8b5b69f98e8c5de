package plan

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestVersionOfAFallback(t *testing.T) {
	list := []Release{{Name: "0.4", Store: 7}, {Name: "0.5", Store: 8}, {Name: "0.6", Store: 8}, {Name: "0.7", Store: 9}}
	for _, c := range []struct {
		number string
		store  int
		want   string
	}{
		{"0.4.0", 6, "0.4"},
		{"0.6.0", 7, "0.4"},
		{"0.5.2", 8, "0.5"},
		{"0.6.1", 8, "0.6"},
		{"0.60.0", 8, "0.5"},
		{"3.0.0", 8, "0.5"},
		{"3.0.0", 9, "0.7"},
		{"0.8.0", 10, "0.7"},
	} {
		if got := list[versionAmong(list, c.number, c.store)].Name; got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// A released program learns no option. A release adds its line here.
func TestReleasedOptions(t *testing.T) {
	for v, want := range map[Version]string{
		Version04: "prefix origin keep on_full outbox reduce priority schedule max_bytes no_retain",
		Version05: "duplicate_window protect deliver",
		Version06: "expect_each as",
		Version07: "raw_to",
	} {
		var keys []string
		for _, o := range Options {
			if o.Since == v {
				keys = append(keys, o.Key)
			}
		}
		if got := strings.Join(keys, " "); got != want {
			t.Errorf("%s has added %s, not %s: give a new option the next version", v.Release().Name, want, got)
		}
	}
}

func TestVersionOfARule(t *testing.T) {
	for text, want := range map[string]Version{
		"":                                  Version04,
		"every=1h fields=wrap":              Version04,
		"every=1h read=json stats=increase": Version05,
		"every=1h read=json stats=increase wrap=256": Version06,
		`changes fields="a[0]"`:                      Version04,
		"changes read=json fields=a[0]":              Version06,
		"changes read=list:a[0].b,n,v":               Version06,
		"changes read=json by=id":                    Version05,
		"changes read=sparkplug":                     Version06,
		"changes read=sparkplug good=0,192":          Version07,
		"changes read=senml by=u":                    Version06,
		"changes read=kepware good=192":              Version06,
	} {
		p := Plan{Exports: []Export{{ExportSettings: ExportSettings{Reduce: text}}}}
		if got := p.Needs(); got != want {
			t.Errorf("%q needs %s", text, got.Release().Name)
		}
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

func TestVersionOfExpectEach(t *testing.T) {
	for each, want := range map[ExpectEach]Version{"10m Mon-Fri": Version06, "10m open tokens=1": Version08} {
		p := Plan{Exports: []Export{{ExportSettings: ExportSettings{ExpectEach: each}}}}
		if got := p.Needs(); got != want {
			t.Errorf("%q needs %s", each, got.Release().Name)
		}
	}
}
