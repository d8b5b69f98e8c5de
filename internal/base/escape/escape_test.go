package escape

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestLine(t *testing.T) {
	for in, want := range map[string]string{
		`Café "Süd" 店 C:\store`: `Café "Süd" 店 C:\store`,
		"\x1b[2J\na\tb\r":       `\x1b[2J\na\tb\r`,
		"\u009b2J\x7f":          `\u009b2J\x7f`,
		"a\u202eb\u2028":        `a\u202eb\u2028`,
		"\x9b\ufffd":            `\x9b` + "\ufffd",
	} {
		if got := Line(in); got != want {
			t.Errorf("%q: %q, want %q", in, got, want)
		}
	}
}

func TestJSON(t *testing.T) {
	const text = "Süd\u009b2J\x7f\u202e\x1b\n"
	var out strings.Builder
	if err := json.NewEncoder(JSON(&out)).Encode(text); err != nil {
		t.Fatal(err)
	}
	if want := `"Süd\u009b2J\u007f\u202e\u001b\n"` + "\n"; out.String() != want {
		t.Errorf("%q, want %q", out.String(), want)
	}
	var back string
	if err := json.Unmarshal([]byte(out.String()), &back); err != nil || back != text {
		t.Errorf("decoded as %q, %v", back, err)
	}
}

func TestAll(t *testing.T) {
	type inner struct{ A string }
	var doc struct {
		inner
		B    []*inner
		C    map[string]inner
		D    any
		None *inner
	}
	const text = `{"A":"\n","B":[{"A":"\n"}],"C":{"\n":{"A":"\n"}},"D":{"k":["\n",1]},"None":null}`
	if err := json.Unmarshal([]byte(text), &doc); err != nil {
		t.Fatal(err)
	}
	All(&doc)
	if got, err := json.Marshal(doc); err != nil || string(got) != strings.ReplaceAll(text, `\n`, `\\n`) {
		t.Errorf("%s, %v", got, err)
	}
}
