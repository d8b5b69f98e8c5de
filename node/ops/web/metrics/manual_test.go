package metrics

import (
	"fmt"
	"strings"
	"testing"

	"petiole/internal/testkit/markdown"
)

func TestManualHasTheMetrics(t *testing.T) {
	var table strings.Builder
	table.WriteString("| metric | labels | value |\n|---|---|---|\n")
	for _, d := range definitions {
		fmt.Fprintf(&table, "| `petiole_%s` | %s | %s |\n", d.name, strings.ReplaceAll(d.labels, " ", ", "), d.help)
	}
	markdown.Generated(t, "../../../../docs/reference/metrics.md", "metrics", table.String())
}
