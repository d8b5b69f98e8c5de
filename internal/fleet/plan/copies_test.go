package plan

import (
	"strings"
	"testing"

	"petiole/internal/base/subject/transform"
)

func TestCopies(t *testing.T) {
	for _, c := range []struct {
		deny, renames string // SOURCE=DESTINATION, one account after the other; the last is the link's
		copies, free  string
	}{
		{"hr.>", "hr.pay=pos.m", "pos.m", "pos.n"},
		{"hr.>", "*.temp=pos.$1", "pos.hr", "pos.oven"},
		{"hr*", "*.temp=pos.$1", "pos.hr2", "pos.oven"},
		{"*.pay", "hr.>=pos.>", "pos.pay", "pos.x pos.pay.x"},
		{"hr.>", ">=a.> a.*.*=b.$2.$1", "b.x.hr", "b.hr.x"},
		{"hr.>", "*.*=p.{{partition(3,2)}}.$1", "p.2.hr", "p.2.it"},
		{"hr.>", "hr.*=p.{{split(1,-)}}.z", "p.a.b.z", "q.z"},
		{"hr.>", ">=p.{{wildcard(1)}}.>", "", "p.hr"}, // invalid, so it renames nothing
		{"hr.>", "it.>=pos.>", "", "pos.x"},
	} {
		var steps []Step
		var account string
		for rename := range strings.FieldsSeq(c.renames) {
			source, destination, _ := strings.Cut(rename, "=")
			s := Step{From: Place{Account: account}, Into: Place{Account: account + "+"}, Source: source, Cause: rename}
			if tr, err := transform.New(source, destination); err == nil {
				s.Image = tr.Image
			}
			steps, account = append(steps, s), s.Into.Account
		}
		found := FindCopies([]string{c.deny}, account, steps)
		for list, want := range map[string]bool{c.copies: true, c.free: false} {
			for subj := range strings.FieldsSeq(list) {
				if found.Published([]byte(subj)) != want {
					t.Errorf("deny %s and %s: %s is a copy: %t", c.deny, c.renames, subj, !want)
				}
			}
		}
	}
}

func TestCopiesInACircle(t *testing.T) {
	var steps []Step
	for _, prefix := range []string{"a", "b"} {
		steps = append(steps, Step{Source: ">", Cause: prefix, Image: func(p string) string { return prefix + "." + p }})
	}
	found := FindCopies([]string{"hr.>"}, "", steps)
	if !found.Published([]byte(strings.Repeat("a.b.", 20)+"hr.x")) || found.Published([]byte("c.hr.x")) {
		t.Error("the aliases are wrong")
	}
}

func TestDepositsOutlastTheirCause(t *testing.T) {
	rename := Step{Into: Place{Stream: "A"}, Source: "hr.>", Cause: "the transform", Image: func(p string) string { return "x." + p }}
	source := Step{From: Place{Stream: "A"}, Into: Place{Stream: "B"}, Source: ">"}
	earlier := FindCopies([]string{"hr.>"}, "", []Step{rename}).Deposits()
	for name, c := range map[string]struct {
		deny  string
		steps []Step
		want  string
	}{
		"unchanged":              {"hr.>", []Step{rename}, "A x.hr.>;"},
		"cause removed":          {"hr.>", nil, "A x.hr.> ended;"},
		"then a source is added": {"hr.>", []Step{source}, "A x.hr.> ended;B x.hr.> ended;"},
		"deny narrowed":          {"hr.pay", []Step{rename}, "A x.hr.pay;"},
		"narrowed after removal": {"hr.pay", nil, "A x.hr.> ended;"},
		"no longer denied":       {"it.>", nil, ""},
	} {
		got := ""
		for _, d := range FindCopies([]string{c.deny}, "", c.steps, earlier...).Deposits() {
			got += d.Stream + " " + d.Subject + map[bool]string{true: " ended"}[d.Ended] + ";"
		}
		if got != c.want {
			t.Errorf("%s: the deposits are %q, want %q", name, got, c.want)
		}
	}
}

func TestDepositsInACircleDoNotGrow(t *testing.T) {
	deny, stream := []string{"hr.>"}, Place{Stream: "A"}
	steps := []Step{{From: stream, Into: stream, Source: ">", Image: func(p string) string { return "a." + p }}}
	first := FindCopies(deny, "", steps, Deposit{Stream: "A", Subject: "x", Denied: "hr.>", Cause: "a mapping"}).Deposits()
	if again := FindCopies(deny, "", steps, first...).Deposits(); len(first) < 2 || len(again) != len(first) {
		t.Errorf("%d deposits have become %d", len(first), len(again))
	}
}
