package accounts

import (
	"testing"

	"petiole/internal/base/subject"
)

// FuzzRoute checks that every import maps subjects to valid subjects, and that a service's requests
// arrive on an exported subject.
func FuzzRoute(f *testing.F) {
	f.Add("a.*.*", "b.$2.$1", "a.x.y", false)
	f.Add("a.>", "from.a.>", "a.x.y", false)
	f.Add("q.*.*", "ask.{{wildcard(2)}}.$1", "ask.x.y", true)
	f.Add("q", "ask.*", "ask.me", true)
	f.Fuzz(func(t *testing.T, subj, to, literal string, service bool) {
		im := Import{Service: service, Account: "A", Subject: subj, To: to}
		r, err := im.Route("B")
		if err != nil {
			return
		}
		if !subject.Valid(r.Source) {
			t.Fatalf("%+v takes %q", im, r.Source)
		}
		if !subject.Valid(literal) || subject.HasWildcard(literal) || !subject.Subset(literal, r.Source) {
			return
		}
		got := string(r.AppendTo(nil, literal))
		if !subject.Valid(got) || service && !subject.Subset(got, im.Subject) {
			t.Errorf("%+v: %q becomes %q", im, literal, got)
		}
	})
}
