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
		t.Fatal("a circle where there is none")
	}
	if circle := add("C", "A", "x.*"); !slices.Equal(circle, []string{"C", "A", "B", "C"}) {
		t.Fatalf("circle %v", circle)
	}
	c.Forget("B")
	if circle := add("C", "A", "x.*"); circle != nil {
		t.Fatalf("circle %v by an import that is gone", circle)
	}
	if add("B", "C", "x.y") == nil {
		t.Fatal("the circle is not found")
	}
}
