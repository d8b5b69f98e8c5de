package accounts

import (
	"slices"
	"testing"
)

func TestCircles(t *testing.T) {
	var c CycleDetector
	add := func(account, from, subject string) []string {
		im := Import{Service: true, Account: from, Subject: subject}
		r, err := im.Route(account)
		if err != nil {
			t.Fatal(err)
		}
		return c.Add(account, &im, r)
	}
	if add("A", "B", "x.>") != nil || add("B", "C", "x.y") != nil || add("C", "A", "z") != nil {
		t.Fatal("a cycle where there is none")
	}
	if cycle := add("C", "A", "x.*"); !slices.Equal(cycle, []string{"C", "A", "B", "C"}) {
		t.Fatalf("cycle %v", cycle)
	}
	c.Forget("B")
	if cycle := add("C", "A", "x.*"); cycle != nil {
		t.Fatalf("cycle %v by an import that is gone", cycle)
	}
	if add("B", "C", "x.y") == nil {
		t.Fatal("the cycle is not found")
	}
}
