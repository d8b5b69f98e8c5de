package cli

import (
	"strings"
	"testing"

	"petiole/node/ops/dryrun"
)

func TestIncompleteDryRunIsReported(t *testing.T) {
	for _, c := range []struct {
		stream                string
		unreadable, undefined uint64
		fails, warns          bool
	}{
		{"RAW", 0, 0, false, false},
		{"RAW", 1, 0, false, true},
		{"RAW", 1, 1, true, false},
		{"", 1, 1, false, true},
	} {
		var report dryrun.Report
		report.Readings.Msgs, report.Ledger.Unreadable, report.Undefined.Msgs = 9, c.unreadable, c.undefined
		var stderr strings.Builder
		flags := tryFlags{asJSON: true, request: dryrun.Request{Stream: c.stream}}
		if err := flags.judge(&report, &stderr); (err != nil) != c.fails || strings.Contains(stderr.String(), "incomplete") != c.warns {
			t.Errorf("%+v: %v, %q", c, err, &stderr)
		}
	}
}
