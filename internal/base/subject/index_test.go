package subject

import "testing"

// The callback Index.Changed sees the additions of an Exchange before its removals, so a subject
// that stays subscribed never appears to have no subscription.
func TestExchangeIsToldWithoutGap(t *testing.T) {
	n, least := 0, 1
	x := Index[int]{Changed: func(_ Place[int], delta int) {
		n += delta
		least = min(least, n)
	}}
	if err := x.Insert("a.b", "", 1); err != nil {
		t.Fatal(err)
	}
	x.Exchange([]Place[int]{{Subject: "a.b", V: 1}}, []Place[int]{{Subject: "a.*", V: 2}})
	if n != 1 || least != 1 {
		t.Errorf("%d subscriptions, meanwhile %d", n, least)
	}
}
