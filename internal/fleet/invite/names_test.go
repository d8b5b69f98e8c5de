package invite

import (
	"fmt"
	"strings"
	"testing"
)

func TestReadNames(t *testing.T) {
	for file, want := range map[string]string{
		"a\nKöln 12 / till 2":                            "[{1 a} {2 Köln 12 / till 2}]",
		"\ufeff a\u00a0\r\n\r\n \r\nb\r\n":               "[{1 a} {4 b}]",
		"a\rb\r":                                         "[{1 a} {2 b}]",
		"\xff\xfea\x00\t\x001\x00\n\x00\xf6\x00":         "[{1 a} {2 ö}]",
		"a,1\nb,\"x;\ny\"\n,\nc":                         "[{1 a} {2 b} {5 c}]",
		"Köln, Hbf;1,5\n;\nb;2":                          "[{1 Köln, Hbf} {3 b}]",
		"Shops 2026\n\nNr;NAME ;Ort\n1;a;x,y\n;;\n2;b;z": "[{4 a} {6 b}] after 1",
		"id, Name\n1, a\nid, Name\n2, b":                 "[{2 a} {4 b}]",
		"sep=;\nname\na,b":                               "[{3 a,b}]",
		"name\n\"Köln, \"\"Hbf\"\"\"":                    `[{2 Köln, "Hbf"}]`,
		"nr;name\n1;\n2":                                 "[{2 } {3 }]",
		"a, Bonn, 1\nb, Ulm, 2":                          "[{1 a} {2 b}]",

		"Shops;\na;1\nb;2":        `line 1: "Shops" may be a title`,
		"name;rent\na;1\nTotal;1": `line 3: "Total" may be a total`,
		"a\nKöln, Hbf":            `line 2: "Köln, Hbf" may be one name or several columns`,
		"a\nK\xf6ln":              "line 2: the text is not UTF-8",
		"a;1\n\"b;2\nc":           "line 2: a double quote",
		"PK\x03\x04\x14":          "this is a spreadsheet's own format",
		"Name\n;\n":               "there are no names",
		"":                        "there are no names",
	} {
		names, above, err := ReadNames([]byte(file))
		got := fmt.Sprint(names)
		if above > 0 {
			got += fmt.Sprint(" after ", above)
		}
		if err != nil && !strings.HasPrefix(err.Error(), want) || err == nil && got != want {
			t.Errorf("%q: %s, %v; want %s", file, got, err, want)
		}
	}
}
