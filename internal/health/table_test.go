package health

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

var update = flag.Bool("update", false, "rewrite the table in docs/problems.md")

func TestRowsAreWhole(t *testing.T) {
	code := regexp.MustCompile(`^[a-z_]{1,40}$`)
	for _, k := range Kinds() {
		if !code.MatchString(string(k.Code)) || k.Code.Kind() != k || k.Severity == "" || k.Title == "" || !strings.HasSuffix(k.Remedy, ".") || k.After > 0 && k.Lasts > 0 {
			t.Errorf("%+v", k)
		}
	}
}

func TestManualHasTheTable(t *testing.T) {
	const path, head = "../../docs/problems.md", "| code | severity | lasts | what is wrong | what to do |\n|---|---|---|---|---|\n"
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var rows []string
	for _, k := range Kinds() {
		lasts := map[time.Duration]string{0: "until mended", Day: "a day", UntilAcknowledged: "until acknowledged"}[k.Lasts]
		rows = append(rows, fmt.Sprintf("| `%s` | %s | %s | %s. | %s |\n", k.Code, k.Severity, cmp.Or(lasts, fmt.Sprint(k.Lasts.Minutes(), " minutes")), k.Title, k.Remedy))
	}
	slices.Sort(rows)
	text, _, _ := strings.Cut(string(page), head)
	switch want := text + head + strings.Join(rows, ""); {
	case *update:
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	case string(page) != want:
		t.Error("docs/problems.md is out of date: run `go test ./internal/health -update`")
	}
}
