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
		"\xfe\xff\x00a\x00\n\x20\xac":                    "[{1 a} {2 €}]",
		"\ufeffname\na\n\ufeffname\nb":                   "[{2 a} {4 b}]",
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
		"a\x00\n\x00b\x00":        "the file has zero bytes, like UTF-16",
		"a;1\n\"b;2\nc":           "line 2: a double quote",
		"PK\x03\x04\x14":          "this is a spreadsheet's own format",
		"Name\n;\n":               "there are no names",
		"":                        "there are no names",
	} {
		names, how, err := ReadNames([]byte(file))
		got := fmt.Sprint(names)
		if how.Above > 0 {
			got += fmt.Sprint(" after ", how.Above)
		}
		if err != nil && !strings.HasPrefix(err.Error(), want) || err == nil && got != want {
			t.Errorf("%q: %s, %v; want %s", file, got, err, want)
		}
	}
}

func TestLayoutSaysWhatItGuessed(t *testing.T) {
	for file, c := range map[string]struct {
		says   string
		doubts int
	}{
		"leeds\nyork":                     {"column 1, and found no header", 0},
		"store-1,Leeds\nstore-2,York":     {"column 1, and found no header", 0},
		"plant\nwarehouse\noffice":        {`line 1 ("plant")`, 0},
		"No;Name\n1;leeds":                {`column 2, and skipped line 1 ("Name")`, 0},
		"Name;Hostname\nAnn;leeds":        {`"Hostname" in column 2`, 1},
		"No,Shop Name\n1,leeds\n2,york":   {`"Shop Name" in column 2`, 2},
		"hostname\nleeds\nyork":           {`"hostname" in column 1`, 1},
		"Filiale\nleeds\nyork":            {`"Filiale" counts as an edge`, 1},
		"Ort;PLZ\nBonn;53111\nKiel;24103": {`"Ort" counts as an edge`, 1},
		"# shops\nleeds\nyork":            {`"# shops" counts as an edge`, 1},
	} {
		_, how, err := ReadNames([]byte(file))
		if got := fmt.Sprint(how, how.Doubts()); err != nil || !strings.Contains(got, c.says) || len(how.Doubts()) != c.doubts {
			t.Errorf("%q: %s, %v", file, got, err)
		}
	}
}

func TestLimitsOfNames(t *testing.T) {
	for want, file := range map[string]string{
		"<nil>":                       "name\n" + strings.Repeat("a\n", MaxNames),
		"more than 10000 names":       strings.Repeat("a\n", 2*MaxNames),
		"line 2 has more than 64 KiB": "a\n" + strings.Repeat("a,", maxLine),
	} {
		if _, _, err := ReadNames([]byte(file)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
