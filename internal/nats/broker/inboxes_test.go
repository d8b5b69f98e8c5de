package broker

import "testing"

func TestIsPull(t *testing.T) {
	for subj, want := range map[string]bool{
		"$JS.API.CONSUMER.MSG.NEXT.S.C":         true,
		"$JS.store-1.API.CONSUMER.MSG.NEXT.S.C": true,
		"$JS.store-1.API.CONSUMER.INFO.S.C":     false,
		"$JS.a.b.API.CONSUMER.MSG.NEXT.S.C":     false,
		"app.API.CONSUMER.MSG.NEXT.S.C":         false,
	} {
		if got := isPull([]byte(subj)); got != want {
			t.Errorf("isPull(%q) = %v", subj, got)
		}
	}
}
