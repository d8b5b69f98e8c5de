package markdown

import (
	"os"
	"strings"
	"testing"
)

// Generated checks the part of a page between the lines <!-- generated: NAME --> and <!-- end -->.
// With PETIOLE_UPDATE set, it writes that part instead.
func Generated(t testing.TB, file, name, want string) {
	t.Helper()
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	begin, end := "<!-- generated: "+name+" -->\n\n", "\n<!-- end -->\n"
	before, rest, _ := strings.Cut(string(page), begin)
	got, after, found := strings.Cut(rest, end)
	switch {
	case !found:
		t.Errorf("%s has no generated part %q", file, name)
	case got == want:
	case os.Getenv("PETIOLE_UPDATE") == "":
		t.Errorf("the part %q of %s is out of date: run `make manual`", name, file)
	default:
		if err := os.WriteFile(file, []byte(before+begin+want+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
