package guard

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// An access must decide like the permissions that it was made from.
func TestAccessEqualsItsPermissions(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	pick := func(tokens ...string) string {
		var list []string
		for len(list) == 0 || len(list) < 3 && list[len(list)-1] != ">" && r.IntN(3) > 0 {
			list = append(list, tokens[r.IntN(len(tokens))])
		}
		return strings.Join(list, ".")
	}
	patterns := func(n int) (list []string) {
		for range n {
			list = append(list, pick("a", "b", "*", ">"))
		}
		return list
	}
	for range 3000 {
		filters := patterns(1 + r.IntN(2))
		list := []Permission{{patterns(r.IntN(3)), patterns(r.IntN(3))}, {patterns(r.IntN(3)), patterns(r.IntN(3))}}[:r.IntN(3)]
		a := AccessTo(filters, "", list)
		for range 10 {
			subj := pick("a", "b", "c")
			want := slices.ContainsFunc(list, func(p Permission) bool { return p.Permits([]byte(subj), "") })
			if Matches(filters, subj, "") && (Accessible(a, subj) != want || want && !Matches(a.Narrow(filters), subj, "")) {
				t.Fatalf("%v within %v is %v, which is wrong for %s", list, filters, a, subj)
			}
		}
	}
}

func TestAccessHasOnlyWhatMatters(t *testing.T) {
	p := []Permission{{Allow: []string{"cmd.>", "*.all"}, Deny: []string{"hr.>", "cmd.x g"}}}
	for _, c := range []struct {
		filter, queue string
		want          Access
	}{
		{"cmd.*", "", nil},
		{"cmd.*", "g", Access{{Deny: []string{"cmd.x"}}}},
		{"news.>", "", Access{{Allow: []string{"news.all"}}}},
		{"hr.*", "", NoAccess},
	} {
		if got := AccessTo([]string{c.filter}, c.queue, p); !got.Equal(c.want) {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestParseAccess(t *testing.T) {
	for _, a := range []Access{nil, NoAccess, {{Allow: []string{"a.*", "b"}, Deny: []string{"a.x"}}, {Allow: []string{"c"}}}} {
		if got := ParseAccess(a.ShortKey()); !got.Equal(a) {
			t.Errorf("%v comes back as %v", a, got)
		}
	}
	large := Access{{Deny: make([]string, maxAccessPatterns)}}
	for i := range large[0].Deny {
		large[0].Deny[i] = "a"
	}
	for _, key := range []string{"a", "\na", "\na..b\t", "\na\tb\tc", large.Key(), large.ShortKey()} {
		if got := ParseAccess(key); got != nil {
			t.Errorf("%q is read as %v", key, got)
		}
	}
}
