package fleet

import (
	"strings"
	"testing"
	"time"
)

func TestAdviceForARulesLosses(t *testing.T) {
	for _, c := range []struct {
		stream, to string
		cause      Cause
		want       string
	}{
		{"REDUCED_T", "T", Dropped, "max_file_store"},
		{"RAW_T", "T/raw", Dropped, "max_file_store"},
		{"APP", "T/raw", Dropped, "Raise the limit for APP"},
		{"REDUCED_T", "T", Unexported, "Export to T again"},
		{"RAW_T", "T/raw", EdgeRestored, "may count twice"},
	} {
		now, x, l := time.Now(), Export{Stream: c.stream, To: c.to}, Ledger{}
		l.Lost[c.cause].Add(2, now)
		x.SetLedger(l)
		if got := x.losses(now)[0].Text; !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
