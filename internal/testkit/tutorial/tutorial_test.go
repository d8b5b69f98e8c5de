package tutorial

import (
	"io"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"petiole/internal/testkit/testwait"
)

func TestShows(t *testing.T) {
	const output = "  stored  101\nwaiting 0\nlost 0\n"
	for want, ok := range map[string]bool{
		"stored 101\nlost 0": true, "stored …": true,
		"stored 10": false, "stored 1.1": false, "lost 0\nwaiting 0": false, "lost 0\nlost 0": false, "stored … 0": false,
	} {
		if shows(output, want) != ok {
			t.Errorf("%q: want %v", want, ok)
		}
	}
}

// The reader edits files, joins continued lines, plays hidden events, and checks exit codes.
func TestFollow(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs a shell and GNU sed")
	}
	const edits = "~conf\n# at home, save as f\nedges {\n}\n~\n~conf\n# at home, add to f\nit's 100% \\n\n~\n" +
		"~conf\n# at home, add to the block edges in f\n  a: $b\n~\n~conf\nonly shown\n~\n<!-- at home: echo hidden >>f -->\n"
	for page, ok := range map[string]bool{
		edits + "~sh\n# at home\ncat \\\n  f\n~\n~text\nedges {\na: $b\n}\nit's 100% \\n\nhidden\n~": true,

		edits + "~conf\n# at home, add to the block mqtt in f\nx\n~":                                  false,
		"~conf\n# at home, save as f\n  a: [\n  ]\n~\n~conf\n# at home, add to the list a in f\nb\n~": true,

		"~conf\n# at home, safe as f\nx\n~":                              false,
		"~sh\n# at sea\ntrue\n~":                                         false,
		"~sh\n# at home\nfalse\n~":                                       false,
		"~sh\n# at home\nfalse   # exits with 1\n~":                      true,
		"~sh\n# at home\nfalse   # exits with 2\n~":                      false,
		"~sh\n# at home\ntrue   # exits with 1\n~":                       false,
		"~sh\n# at home\necho a\n~\n~text\nb\n~":                         false,
		"~sh\n# at home\necho >>f; wc -l f   # repeat\n~\n~text\n2 f\n~": true,
	} {
		dir := t.TempDir()
		home := &Machine{Run: func(script string) (string, error) {
			out, err := exec.CommandContext(t.Context(), "sh", "-c", "cd '"+dir+"'\n"+script).CombinedOutput()
			return string(out), err
		}}
		r := Reader{At: func(place string) *Machine { return map[string]*Machine{"at home": home}[place] }, Patience: testwait.Patience, Log: io.Discard}
		if err := r.FollowText(t.Context(), strings.ReplaceAll(page, "~", "```")); (err == nil) != ok {
			t.Errorf("%s\ngives %v", page, err)
		}
	}
}
