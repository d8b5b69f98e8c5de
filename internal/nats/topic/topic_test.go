package topic

import (
	"strings"
	"testing"

	"petiole/internal/base/subject"
)

var mapped = map[string]string{
	"a":                "a",
	"plant/press/7":    "plant.press.7",
	"/":                "/./",
	"/a":               "/.a",
	"a/":               "a./",
	"a//b":             "a./.b",
	"//a///":           "/./.a./././",
	"spBv1.0/g":        "spBv1//0.g",
	".":                "//",
	"./.":              "//.//",
	".20":              "//20",
	". ":               "///20",
	"Living Room/lamp": "Living/20Room.lamp",
	"\t\r\n\f\x7F":     "/09/0D/0A/0C/7F",
	"*/>":              "/2A./3E",
	"**/a>":            "**.a>",
	"\uFEFFküche/$x":   "\uFEFFküche.$x",
}

func TestNamesMapBothWays(t *testing.T) {
	for name, want := range mapped {
		if got := AppendSubject([]byte("x"), name); string(got) != "x"+want {
			t.Errorf("the subject of %q is %q, want %q", name, got[1:], want)
		}
		if got, ok := AppendName([]byte("+"), want); !ok || string(got) != "+"+name {
			t.Errorf("the name of %q is %q, %v, want %q", want, got[1:], ok, name)
		}
	}
}

func TestSubjectsWithoutName(t *testing.T) {
	for _, s := range []string{
		"", "/", "a..b", "a.", "a.*", ">", "a+b", "#", "a/b", "a/", "///", "/2a", "/2Ax", "/41", "/0a", "/2",
		"\f", "\x7F", "\x00", "\xFF", "\xC3.\xA9", strings.Repeat("a", MaxLen+1),
	} {
		if got, ok := AppendName([]byte("x"), s); ok || string(got) != "x" {
			t.Errorf("%.20q has the name %.20q", s, got)
		}
	}
}

func TestParseFilter(t *testing.T) {
	for filter, want := range map[string]any{
		"#":                  Filter{Subject: ">"},
		"/#":                 Filter{Subject: "/.>"},
		"+/#":                Filter{Subject: "*.>", Parent: "*"},
		"a b/+/*/#":          Filter{Subject: "a/20b.*./2A.>", Parent: "a/20b.*./2A"},
		"$share":             Filter{Subject: "$share"},
		"$share/g 1/a/#":     Filter{Subject: "a.>", Parent: "a", Share: "g/201"},
		"$share/*/$share/b/": Filter{Subject: "$share.b./", Share: "/2A"},
		"":                   ErrFilterText,
		"a\x00":              ErrFilterText,
		"a#":                 ErrWildcard,
		"#/":                 ErrWildcard,
		"a/+b":               ErrWildcard,
		"$share/g":           ErrShare,
		"$share/g/":          ErrShare,
		"$share//a":          ErrShare,
		"$share/+/a":         ErrShare,
	} {
		if got, err := ParseFilter(filter); got != want && err != want {
			t.Errorf("ParseFilter(%q) = %+v, %v, want %+v", filter, got, err, want)
		}
	}
}

func TestEachSharedSubscriptionHasItsOwnQueue(t *testing.T) {
	owners := map[string]string{}
	for _, filter := range []string{"a", "$share/g/a/b", "$share/g.a/b", "$share/g/a/+", "$share/g/a/#", "$share/h/a/#"} {
		f, _ := ParseFilter(filter)
		if other, taken := owners[f.Queue()]; taken {
			t.Errorf("%q and %q have the queue group %q", filter, other, f.Queue())
		}
		owners[f.Queue()] = filter
	}
}

func TestReservedSubjects(t *testing.T) {
	for s, want := range map[string][2]bool{
		"$JS": {true}, "$JS.API.>": {true}, "$KV.b.k": {true}, "$SYS": {true}, "$SYS.REQ.>": {true}, "$SYS.broker": {true},
		"$SYS.>": {true, true}, "$SYS.*.uptime": {true, true}, "$SYS.broker.version": {true, true},
		">": {}, "*.broker.>": {}, "$JSON.a": {}, "$sparkplug.a": {}, "a.$JS": {}, "": {},
	} {
		if got := [2]bool{Reserved(s), BrokerStatus(s)}; got != want {
			t.Errorf("Reserved and BrokerStatus of %q are %v, want %v", s, got, want)
		}
	}
}

// selects is MQTT's matching, on the levels themselves.
func selects(filter, name string) bool {
	if name[0] == '$' && (filter[0] == '+' || filter[0] == '#') {
		return false
	}
	levels := strings.Split(name, "/")
	for want := range strings.SplitSeq(filter, "/") {
		if want == "#" {
			return true
		}
		if len(levels) == 0 || want != "+" && want != levels[0] {
			return false
		}
		levels = levels[1:]
	}
	return len(levels) == 0
}

// FuzzMapping checks that names and subjects correspond one to one, and that a mapped filter matches
// exactly the subjects of the names that the filter selects.
func FuzzMapping(f *testing.F) {
	for name, subj := range mapped {
		f.Add(subj, name+"/#")
		for _, filter := range []string{"#", "+", "+/+", "/#", "+/#", "*/>", name + "/#"} {
			f.Add(name, filter)
			f.Add("$"+name, filter)
		}
	}
	f.Fuzz(func(t *testing.T, text, filter string) {
		if name, ok := AppendName(nil, text); ok && (!ValidName(name) || string(AppendSubject(nil, name)) != text) {
			t.Fatalf("the subject %q has the name %q", text, name)
		}
		if !ValidName([]byte(text)) {
			return
		}
		subj := AppendSubject(nil, text)
		if name, _ := AppendName(nil, subj); !subject.ValidLiteral(subj) || string(name) != text || len(subj) > 3*len(text)+1 {
			t.Fatalf("the name %q has the subject %q, whose name is %q", text, subj, name)
		}
		parsed, err := ParseFilter(filter)
		if err != nil || parsed.Share != "" {
			return
		}
		if !subject.Valid(parsed.Subject) || parsed.Matches(subj) != selects(filter, text) {
			t.Fatalf("the filter %q is %+v; for %q it must give %v", filter, parsed, text, selects(filter, text))
		}
	})
}
