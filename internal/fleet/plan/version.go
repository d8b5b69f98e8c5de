package plan

import (
	"cmp"
	"strings"

	"petiole/internal/fleet/reduce/rule"
)

// Version says which settings a program knows. An edge rejects a whole plan for one unknown setting.
type Version int

// The versions. Earlier differences have checks of their own, such as [Plan.HasRule].
const (
	Version04 Version = iota
	Version05
	Version06
	Version07
	Version08

	Latest = Version(len(releases) - 1) // this program's
)

// releases has a row for each release that has added settings.
var releases = [...]Release{
	Version04: {Name: "0.4", Protocol: 4, Store: 7},
	Version05: {Name: "0.5", Feature: 1 << 31, Protocol: 5, Store: 8},
	Version06: {Name: "0.6", Feature: 1 << 48, Protocol: 6, Store: 9},
	Version07: {Name: "0.7", Feature: 1 << 49, Protocol: 7, Store: 9},
	Version08: {Name: "0.8", Feature: 1 << 50, Protocol: 8, Store: 9},
}

// Release says how other programs recognize a [Version].
type Release struct {
	Name     string // also ends the name of an admin command that needs the release
	Feature  uint64 // the link's feature bit, from those that package frame reserves
	Protocol int    // of the cluster
	Store    int    // the highest store format
}

// Release returns the row of a version up to [Latest].
func (v Version) Release() Release { return releases[v] }

// Features returns the feature bits of the version and of all before it.
func (v Version) Features() (bits uint64) {
	for _, r := range releases[:v+1] {
		bits |= r.Feature
	}
	return bits
}

// VersionOf returns the version of the program with a number such as "0.5.1", and this highest store format.
// A custom build may have any number, so the number decides only among releases that share the format.
func VersionOf(number string, store int) Version { return versionAmong(releases[:], number, store) }

func versionAmong(list []Release, number string, store int) (v Version) {
	for i, r := range list {
		if r.Store < store || r.Store == store && (list[v].Store < store || strings.HasPrefix(number, r.Name+".")) {
			v = Version(i)
		}
	}
	return v
}

// Needs returns the first version that knows all settings of the plan.
func (p *Plan) Needs() (v Version) {
	for p.Beyond(v) != "" {
		v++
	}
	return v
}

// Beyond returns the key of a setting that the plan has and that version v lacks, or "".
func (p *Plan) Beyond(v Version) (key string) {
	if v >= Latest {
		return ""
	}
	unknown := func(o Option) bool { return o.Since > v }
	if len(p.OrderImports()) > 0 && v < Version08 {
		return "orders"
	}
	for _, x := range p.Exports {
		key = cmp.Or(key, x.syntaxBeyond(v), firstGiven(&x.ExportSettings, unknown))
	}
	for _, i := range p.Imports {
		i.Deliver = i.Deliver || i.Prefix != "" // an import's prefix came with that option
		key = cmp.Or(key, firstGiven(&i, unknown))
	}
	for _, l := range p.Live {
		key = cmp.Or(key, firstGiven(&l, unknown))
	}
	if p.Clients != nil && v < Version07 {
		key = cmp.Or(key, "clients")
	}
	if p.Linger != "" && v < Version07 {
		key = cmp.Or(key, "linger")
	}
	return key
}

// syntaxBeyond is [Plan.Beyond] for the export's subjects, and the words of its rule and of expect_each.
func (x Export) syntaxBeyond(v Version) string {
	switch {
	case v < Version08 && x.ExpectEach.Value().Open:
		return "expect_each: open"
	case v >= Version07:
	case v >= Version05:
		if r, err := rule.Parse(x.Reduce); err == nil && v == Version05 {
			return r.Beyond05()
		} else if err == nil {
			return r.Beyond06()
		}
	case !rule.IsStrict(x.Reduce):
		return "read"
	case len(x.Except) > 0:
		return "except"
	case x.Set().Yields():
		return "leading wildcards"
	}
	return ""
}
