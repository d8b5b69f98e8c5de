package traffic

import (
	"strings"
	"testing"

	"pgregory.net/rapid"

	"petiole/internal/fleet/plan"
)

// What an entry decides in advance agrees with the check of each message.
func TestEntryChecks(t *testing.T) {
	subjects := func(tokens ...string) *rapid.Generator[string] {
		return rapid.Map(rapid.SliceOfN(rapid.SampledFrom(tokens), 1, 2), func(s []string) string { return strings.Join(s, ".") })
	}
	exact := subjects("a", "b", "$KV", "*")
	patterns := rapid.OneOf(rapid.Just(">"), exact, rapid.Map(exact, func(s string) string { return s + ".>" }))
	all := []string{"a", "b", "$KV", "*", ">"}
	for i := range 30 {
		for _, token := range all[:5] {
			all = append(all, all[i]+"."+token)
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		list := func(name string) []string { return rapid.SliceOfN(patterns, 0, 2).Draw(t, name) }
		p := plan.Permission{Allow: list("allow"), Live: list("live"), Deny: list("deny")}
		r := &plan.Rights{Publish: p, Subscribe: p}
		e := &Entry{Pattern: NewPattern(patterns.Draw(t, "entry")), LocalPrefix: rapid.SampledFrom([]string{"", "a."}).Draw(t, "prefix"), Outbound: rapid.Bool().Draw(t, "down")}
		e.NoteRights(r)
		for _, s := range all {
			matches, atHub := plan.Matches(e.Pattern.text, s), e.LocalPrefix+s
			switch {
			case e.Pattern.Matches([]byte(s)) != matches:
				t.Fatalf("the match of %s differs", s)
			case !matches:
			case e.MayPublish(r, []byte(atHub)) != r.MayPublish(atHub), e.MayReceive(r, []byte(atHub), nil) != r.MayReceive(atHub, ""):
				t.Fatalf("the right to %s differs", atHub)
			case e.MayPublish(new(plan.Rights), []byte(atHub)), e.MayReceive(new(plan.Rights), []byte(atHub), nil):
				t.Fatalf("the right to %s outlasts a change", atHub)
			}
		}
	})
}
