package cli

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/node/ops/storagetool"
)

// screenLine returns what a terminal shows after text without line feeds.
func screenLine(text string) (line string) {
	for part := range strings.SplitSeq(text, "\r") {
		line = part + line[min(len(part), len(line)):]
	}
	return strings.TrimRight(line, " ")
}

func TestProgressLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		line := &progressLine{out: &out}
		for _, c := range []struct {
			after       time.Duration
			name        string
			done, total uint64
			want        string
		}{
			{0, "verifying SALES", 0, 0, "verifying SALES"},
			{time.Minute, "verifying SALES", 1 << 30, 4 << 30, "verifying SALES: 1.0 GiB of 4.0 GiB, about 3m0s left"},
			{time.Millisecond, "verifying SALES", 2 << 30, 4 << 30, "verifying SALES: 1.0 GiB of 4.0 GiB, about 3m0s left"},
			{0, "copying", 0, 0, "copying"},
			{time.Second, "copying", 1 << 20, 0, "copying: 1.0 MiB"},
			{0, "verifying \x1b[2J" + strings.Repeat("A", 99), 0, 0, `verifying \x1b[2JAAAAAAAAAAAAA`},
		} {
			time.Sleep(c.after)
			line.show(storagetool.Step{Name: c.name, Done: c.done, Total: c.total})
			if got := screenLine(out.String()); got != c.want {
				t.Errorf("the line is %q, want %q", got, c.want)
			}
		}
		line.clear()
		if got := screenLine(out.String()); got != "" || !strings.HasSuffix(out.String(), "\r") {
			t.Errorf("the cleared line is %q", got)
		}
	})
}
