package broker

import (
	"strings"
	"testing"

	"petiole/internal/nats/access/accounts"
)

// live returns options for an account with service imports, each written "ACCOUNT subject", and
// service exports.
func live(name, imports, exports string) AccountOptions {
	o := AccountOptions{Name: name}
	for im := range strings.SplitSeq(imports, ",") {
		if from, subj, ok := strings.Cut(im, " "); ok {
			o.Imports = append(o.Imports, accounts.Import{Service: true, Account: from, Subject: subj})
		}
	}
	for e := range strings.SplitSeq(exports, ",") {
		if e != "" {
			o.Exports = append(o.Exports, accounts.Export{Service: true, Subject: e})
		}
	}
	return o
}

func TestLiveAccounts(t *testing.T) {
	s := run(t, Options{Accounts: []AccountOptions{{Name: "FILE"}}})
	set := func(o AccountOptions, want string) {
		t.Helper()
		left, err := s.SetAccount(o)
		check(t, err)
		text := ""
		for _, err := range left {
			text += err.Error()
		}
		if want == "" && text != "" || !strings.Contains(text, want) {
			t.Errorf("left out: %q, want %q", text, want)
		}
	}
	set(live("A", "B ask.b,B ask.x", ""), "there is no such account")
	set(live("B", "", "ask.b"), "")
	if got := s.configured("A"); got == nil || s.configured("D") != nil || len(s.Accounts()) != 4 {
		t.Errorf("accounts %v", s.Accounts())
	}
	heard := func(account, subj string) bool {
		a := s.account(account)
		outlets := a.outRoutes.Load()
		return outlets != nil && a.Asks(subj)
	}
	for _, step := range []struct {
		name string
		do   func()
		b, c bool // whether account A reaches the service of account B, and that of account C
	}{
		{"exporter came later", func() {}, true, false},
		{"no longer exported", func() { set(live("B", "", "ask.c"), "") }, false, false},
		{"exported again", func() { set(live("B", "", "ask.b"), "") }, true, false},
		{"a reload does not touch them", func() { check(t, s.Reload(Options{})) }, true, false},
		{"exporter gone", func() { s.RemoveAccount("B") }, false, false},
		{"exporter back", func() { set(live("B", "", "ask.*"), "") }, true, false},
		{"another one", func() { set(live("C", "", "ask.c"), ""); set(live("A", "B ask.b,C ask.c", "ask.z"), "") }, true, true},
	} {
		step.do()
		if b, c := heard("A", "ask.b"), heard("A", "ask.c"); b != step.b || c != step.c {
			t.Errorf("%s: %v %v", step.name, b, c)
		}
	}
	// The import that would close a cycle is refused, whichever account comes last.
	set(live("C", "A ask.b", "ask.c"), "does not export")
	set(live("A", "B ask.>", "ask.>"), "does not export")
	set(live("B", "", ">"), "")
	set(live("C", "A ask.b", ">"), "")
	set(live("B", "C ask.*", ">"), "cycle")
	set(live("A", "", "ask.>"), "")
	if !heard("B", "ask.b") {
		t.Error("the import is still missing although there is no cycle any more")
	}
	if len(s.Accounts()) != 4 { // the count includes the global account $G
		t.Errorf("accounts %v", s.Accounts())
	}
}

// BenchmarkSetAccount measures changing one account. The cost should not depend on the number of
// accounts.
func BenchmarkSetAccount(b *testing.B) {
	s, err := New(Options{NoListen: true})
	if err != nil {
		b.Fatal(err)
	}
	names := make([]string, 10_000)
	for i := range names {
		names[i] = "A" + strings.Repeat("x", i%100) + string(rune('a'+i/100%26)) + string(rune('a'+i/2600))
		if _, err := s.SetAccount(live(names[i], "", "ask")); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		i++
		_, _ = s.SetAccount(live(names[i%len(names)], "Aa ask", "ask"))
	}
}
