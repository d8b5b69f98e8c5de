package plan

import (
	"slices"
	"testing"
	"time"

	"petiole/internal/base/subject"
)

func TestScope(t *testing.T) {
	now := time.Unix(1e9, 0)
	to := func(x Export) []Export {
		x.To = "DATA"
		return []Export{x}
	}
	wide, narrow := to(Export{Subjects: []string{"a.>"}}), to(Export{Subjects: []string{"a.>"}, Except: []string{"a.cmd"}})
	for name, c := range map[string]struct {
		before, exports []Export
		after           time.Duration
		subject         string
		want            bool
	}{
		"planned":            {exports: wide, subject: "a.x", want: true},
		"another's":          {exports: wide, subject: "b.x"},
		"an exception":       {exports: narrow, subject: "a.cmd"},
		"a backlog":          {before: wide, exports: narrow, after: BacklogLasts, subject: "a.cmd", want: true},
		"no longer":          {before: wide, exports: narrow, after: BacklogLasts + 1, subject: "a.cmd"},
		"behind a prefix":    {exports: to(Export{Subjects: []string{"a.>"}, Prefix: "p"}), subject: "b.x", want: true},
		"a whole stream":     {exports: to(Export{Stream: "S"}), subject: "b.x", want: true},
		"by a right":         {subject: "b.x", want: true},
		"a rule's result":    {exports: to(Export{Subjects: []string{"a.*.t"}, Reduce: "every=1h tokens=1,2"}), subject: "a.x", want: true},
		"beside its results": {exports: to(Export{Subjects: []string{"a.*.t"}, Reduce: "every=1h tokens=1,2"}), subject: "b.x"},
	} {
		scope := Scope(c.exports, BacklogsAfter(nil, c.before, c.exports, now), "DATA", now.Add(c.after))
		if got := scope == nil || slices.ContainsFunc(scope, func(s subject.Set) bool { return subject.In(s, c.subject) }); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
