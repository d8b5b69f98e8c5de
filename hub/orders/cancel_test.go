package orders

import (
	"strings"
	"testing"
)

func TestCancellationFailsForAnOrderThatWasClosedMeanwhile(t *testing.T) {
	wanted := targets{Numbers: []uint64{3, 4}, Patterns: []string{"orders.gw.>"}}
	for _, c := range []struct {
		matched targets
		want    string // the error, up to its colon
	}{
		{wanted, ""},
		{targets{}, "order 3 is not cancelled"},
		{targets{Numbers: []uint64{3}, Patterns: wanted.Patterns}, "order 4 is not cancelled"},
		{targets{Numbers: wanted.Numbers}, `the last order on "orders.gw.>" is not cancelled`},
	} {
		var got string
		if err := wanted.checkMatched(c.matched); err != nil {
			got, _, _ = strings.Cut(err.Error(), ":")
		}
		if got != c.want {
			t.Errorf("after %+v: %q, want %q", c.matched, got, c.want)
		}
	}
}
