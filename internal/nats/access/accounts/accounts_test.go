package accounts

import (
	"strings"
	"testing"

	"pgregory.net/rapid"

	"petiole/internal/base/subject"
	_ "petiole/internal/testkit/seeded"
)

func TestRoute(t *testing.T) {
	for _, tt := range []struct {
		im        Import
		subj      string // a subject published in the source account
		source    string
		want, err string
	}{
		{Import{Subject: "a.b"}, "a.b", "a.b", "a.b", ""},
		{Import{Subject: "a.*"}, "a.x", "a.*", "a.x", ""},
		{Import{Subject: "a.*", To: "in.a.*"}, "a.x", "a.*", "in.a.x", ""},
		{Import{Subject: "a.*.*", To: "b.$2.$1"}, "a.x.y", "a.*.*", "b.y.x", ""},
		{Import{Subject: "a.*.*", To: "b.{{wildcard(2)}}.{{wildcard(1)}}"}, "a.x.y", "a.*.*", "b.y.x", ""},
		{Import{Subject: "a.>", To: "from.a.>"}, "a.x.y", "a.>", "from.a.x.y", ""},
		{Import{Subject: "*.>", To: "$1.from.>"}, "a.x.y", "*.>", "a.from.x.y", ""},
		{Import{Subject: "a", To: "b"}, "a", "a", "b", ""},
		{Import{Service: true, Subject: "q"}, "q", "q", "q", ""},
		{Import{Service: true, Subject: "q", To: "ask"}, "ask", "ask", "q", ""},
		{Import{Service: true, Subject: "q", To: "ask.*"}, "ask.me", "ask.*", "q", ""},
		{Import{Service: true, Subject: "q.*.*", To: "ask.$2.$1"}, "ask.x.y", "ask.*.*", "q.y.x", ""},
		{Import{Service: true, Subject: "q.>", To: "ask.>"}, "ask.x.y", "ask.>", "q.x.y", ""},

		{Import{Service: true, Subject: "q.$1", To: "ask"}, "ask", "ask", "q.$1", ""},
		{Import{Service: true, Subject: "$JS.*", To: "ask.*"}, "ask.x", "ask.*", "$JS.x", ""},

		{Import{Service: true, Subject: "q.{{split(1,-)}}.HERE.*", To: "ask.*"}, "", "", "", "no mapping functions"},
		{Import{Service: true, Subject: "q.{{random(9)}}.>", To: "ask.>"}, "", "", "", "no mapping functions"},
		{Import{Service: true, Subject: "q.$1.*", To: "ask.*"}, "", "", "", "no mapping functions"},
		{Import{Subject: "a.{{wildcard(1)}}.*"}, "", "", "", "no mapping functions"},
		{Import{Subject: "a..b"}, "", "", "", "not a valid subject"},
		{Import{Subject: "a.*", To: "b"}, "", "", "", "does not refer to each wildcard"},
		{Import{Subject: "a.*.*", To: "b.$1.$1"}, "", "", "", "does not refer to each wildcard"},
		{Import{Subject: "a.*", To: "b.$2"}, "", "", "", "does not refer to each wildcard"},
		{Import{Subject: "a", To: "b.*"}, "", "", "", "does not refer to each wildcard"},
		{Import{Subject: "a.>", To: "b"}, "", "", "", "ends in >"},
		{Import{Service: true, Subject: "q", To: "b.$1"}, "", "", "", "does not refer to each wildcard"},
		{Import{Service: true, Subject: "q.>", To: "b"}, "", "", "", "ends in >"},
	} {
		r, err := tt.im.Route("HERE")
		if tt.err != "" {
			if err == nil || !strings.Contains(err.Error(), tt.err) {
				t.Errorf("%+v: %v, want %q", tt.im, err, tt.err)
			}
			continue
		}
		if err != nil {
			t.Errorf("%+v: %v", tt.im, err)
			continue
		}
		if got := string(r.AppendTo(nil, tt.subj)); got != tt.want || r.Source != tt.source {
			t.Errorf("%+v: %s takes %s and makes %s of it, want %s and %s", tt.im, r.Source, tt.subj, got, tt.source, tt.want)
		}
	}
}

func TestGrants(t *testing.T) {
	for _, tt := range []struct {
		name    string
		exports []Export
		im      Import
		want    string // the accounts among B, C and D that are allowed the import
	}{
		{"public, then restricted", []Export{{Subject: "s"}, {Subject: "s", Accounts: []string{"C"}}}, Import{Subject: "s"}, "C"},
		{"restricted, then public", []Export{{Subject: "s.*", Accounts: []string{"C"}}, {Subject: "s.*"}}, Import{Subject: "s.x"}, "C"},
		{"restricted twice", []Export{{Subject: "s", Accounts: []string{"B"}}, {Subject: "s", Accounts: []string{"C"}}}, Import{Subject: "s"}, "BC"},
		{"public, then by position", []Export{{Subject: "s.*"}, {Subject: "s.*", Position: 2}}, Import{Subject: "s.D"}, "D"},
		{"stream and service", []Export{{Subject: "s"}, {Subject: "s", Service: true, Accounts: []string{"C"}}}, Import{Subject: "s"}, "BCD"},
		{"private", []Export{{Subject: "s", Private: true}}, Import{Subject: "s"}, ""},
		{"private and activated", []Export{{Subject: "s", Private: true}}, Import{Subject: "s", Activated: true}, "BCD"},
		{"private beside a position", []Export{{Subject: "*.x", Position: 1}, {Subject: "s.*", Private: true}}, Import{Subject: "s.x"}, ""},
	} {
		offer, got := (&Account{Exports: tt.exports}).ExportIndex(), ""
		for _, account := range []string{"B", "C", "D"} {
			if offer.Grants(&tt.im, account) != nil {
				got += account
			}
		}
		if got != tt.want {
			t.Errorf("%s: granted to %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestCheck(t *testing.T) {
	stream := func(account, subj, to string) Import { return Import{Account: account, Subject: subj, To: to} }
	service := func(account, subj, to string) Import {
		return Import{Service: true, Account: account, Subject: subj, To: to}
	}
	all := []Export{{Subject: ">"}, {Subject: ">", Service: true}}
	for _, tt := range []struct {
		name string
		list []Account
		want string
	}{
		{"fits", []Account{{Name: "A", Exports: all}, {Name: "B", Imports: []Import{stream("A", "x.*", ""), service("A", "q", "")}}}, ""},
		{"no account", []Account{{Name: "A", Imports: []Import{stream("B", "x", "")}}}, `there is no account "B"`},
		{"nothing exported", []Account{{Name: "A"}, {Name: "B", Imports: []Import{service("A", "q", "")}}}, `account "A" does not export service "q" to "B"`},
		{"another kind", []Account{{Name: "A", Exports: all[:1]}, {Name: "B", Imports: []Import{service("A", "q", "")}}}, `does not export service`},
		{"others only", []Account{{Name: "A", Exports: []Export{{Subject: "x", Accounts: []string{"C"}}}}, {Name: "B", Imports: []Import{stream("A", "x", "")}}}, `to "B"`},
		{"more than exported", []Account{{Name: "A", Exports: []Export{{Subject: "x.y"}}}, {Name: "B", Imports: []Import{stream("A", "x.*", "")}}}, `does not export`},
		{"exact one decides", []Account{{Name: "A", Exports: []Export{{Subject: ">"}, {Subject: "x", Accounts: []string{"C"}}}}, {Name: "B", Imports: []Import{stream("A", "x", "")}}}, `does not export`},
		{"own name", []Account{{Name: "A", Exports: []Export{{Subject: "to.*", Position: 2}}}, {Name: "B", Imports: []Import{stream("A", "to.B", "")}}}, ""},
		{"other name", []Account{{Name: "A", Exports: []Export{{Subject: "to.*", Position: 2}}}, {Name: "B", Imports: []Import{stream("A", "to.C", "")}}}, "does not export"},
		{"all names", []Account{{Name: "A", Exports: []Export{{Subject: "to.*", Position: 2}}}, {Name: "B", Imports: []Import{stream("A", "to.*", "")}}}, "does not export"},
		{"twice", []Account{{Name: "A", Exports: all}, {Name: "B", Imports: []Import{stream("A", "x", ""), stream("A", "x", "")}}}, "imported twice"},
		{"two services under one subject", []Account{{Name: "A", Exports: all}, {Name: "B", Imports: []Import{service("A", "x", "q"), service("A", "q", "")}}}, `requests on "q" go to two services of account "A"`},
		{"to and fro", []Account{
			{Name: "A", Exports: all, Imports: []Import{service("B", "q.>", "")}},
			{Name: "B", Exports: all, Imports: []Import{service("A", "q.*", "")}},
		}, "B → A → B"},
		{"over a third", []Account{
			{Name: "A", Exports: all, Imports: []Import{stream("C", "c", "a")}},
			{Name: "B", Exports: all, Imports: []Import{stream("A", "a", "b")}},
			{Name: "C", Exports: all, Imports: []Import{stream("B", "b", "c")}},
		}, "B → C → A → B"},
		{"there and not back", []Account{
			{Name: "A", Exports: all, Imports: []Import{service("B", "q", "p")}},
			{Name: "B", Exports: all, Imports: []Import{service("A", "r", "s")}},
		}, ""},
		{"other subjects of one pattern", []Account{ // a request to q.1 arrives as 1.q, which matches no further import, so there is no cycle
			{Name: "A", Exports: all, Imports: []Import{service("B", "*.q", "q.*")}},
			{Name: "B", Exports: all, Imports: []Import{service("A", "s.*", "r.*")}},
		}, ""},
	} {
		wrong := Check(tt.list)
		switch {
		case tt.want == "" && len(wrong) > 0:
			t.Errorf("%s: %v", tt.name, wrong[0])
		case tt.want != "" && (len(wrong) != 1 || !strings.Contains(wrong[0].What, tt.want)):
			t.Errorf("%s: %v, want one with %q", tt.name, wrong, tt.want)
		}
	}
}

// Check terminates even if one import feeds messages into a cycle of other imports, which Check
// refuses.
func TestBehindACircle(t *testing.T) {
	all := []Export{{Subject: ">"}}
	in := func(account, to string) Import { return Import{Account: account, Subject: "s.>", To: to} }
	wrong := Check([]Account{
		{Name: "A", Exports: all, Imports: []Import{in("B", "s.s.>"), in("C", "")}}, // the subject gains a token each time it goes round the cycle
		{Name: "B", Exports: all, Imports: []Import{in("A", "s.s.>")}},
		{Name: "C", Exports: all, Imports: []Import{in("D", "")}},
		{Name: "D", Exports: all},
	})
	if len(wrong) != 1 || !strings.Contains(wrong[0].What, "A → B → A") {
		t.Errorf("%v", wrong)
	}
}

// narrow returns exactly the intersection of two patterns.
func TestNarrow(t *testing.T) {
	token := rapid.SampledFrom([]string{"a", "b", "*", ">"})
	pattern := rapid.Custom(func(t *rapid.T) string {
		tokens := rapid.SliceOfN(token, 1, 4).Draw(t, "tokens")
		for i, tok := range tokens {
			if tok == ">" {
				tokens = tokens[:i+1]
				break
			}
		}
		return strings.Join(tokens, ".")
	})
	literal := rapid.Custom(func(t *rapid.T) string {
		return strings.Join(rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b"}), 1, 5).Draw(t, "tokens"), ".")
	})
	rapid.Check(t, func(t *rapid.T) {
		a, b, subj := pattern.Draw(t, "a"), pattern.Draw(t, "b"), literal.Draw(t, "subject")
		if !subject.Overlaps(a, b) {
			return
		}
		both := narrow(a, b)
		if want := subject.Subset(subj, a) && subject.Subset(subj, b); subject.Subset(subj, both) != want {
			t.Fatalf("%s and %s: %s matches %s: %v", a, b, both, subj, !want)
		}
	})
}
