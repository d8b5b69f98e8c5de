package health

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/testkit/markdown"
)

func TestRowsAreWhole(t *testing.T) {
	code := regexp.MustCompile(`^[a-z_]{1,40}$`)
	for _, k := range Kinds() {
		if !code.MatchString(string(k.Code)) || k.Code.Kind() != k || k.Severity == "" || k.Title == "" || !strings.HasSuffix(k.Remedy, ".") || k.After > 0 && k.Lasts > 0 {
			t.Errorf("%+v", k)
		}
	}
}

func TestManualHasTheTable(t *testing.T) {
	const head = "| code | severity | lasts | what is wrong |\n|---|---|---|---|\n"
	var rows []string
	for _, k := range Kinds() {
		lasts := map[time.Duration]string{0: "until fixed", Day: "a day", UntilAcknowledged: "until acknowledged"}[k.Lasts]
		rows = append(rows, fmt.Sprintf("| `%s` | %s | %s | %s. |\n", k.Code, k.Severity, cmp.Or(lasts, fmt.Sprint(k.Lasts.Minutes(), " minutes")), k.Title))
	}
	slices.Sort(rows)
	markdown.Generated(t, "../../../docs/problems.md", "codes", head+strings.Join(rows, ""))
}
