package input

import (
	"slices"
	"strings"
	"testing"

	"petiole/internal/fleet/plan"
)

func TestSubjects(t *testing.T) {
	for text, want := range map[string]string{
		"pos.>":           "pos.>",
		"pos.>,stock.>":   "pos.> stock.>",
		"pos.>, stock.>,": "pos.> stock.>",
		"pos.a,*.b":       "pos.a *.b",
		"pos.a, pos.b":    "pos.a pos.b",
		"pos.a,pos.b":     "pos.a,pos.b",
		"a.*,b.1,5":       "a.* b.1,5",
		"pos>,stock":      "pos>,stock",
	} {
		if got := Subjects(text); !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}

func TestSlips(t *testing.T) {
	for typed, want := range map[string]string{
		"plant/#":         "plant.>",
		"plant/+/temp":    "plant.*.temp",
		"plant/press/7":   "plant.press.7",
		"plant/>":         "plant.>",
		"plant.#":         "plant.>",
		"x.+.y":           "x.*.y",
		"#":               ">",
		"spBv1.0.>":       "spBv1//0.>",
		"spBv1.0/g/#":     "spBv1//0.g.>",
		"spBv1.0/g/NDATA": "spBv1//0.g.NDATA",
		"pos>":            "pos.>",
		"pos*":            "pos.>",
		"pos.**":          "pos.>",
		"store-*.sale":    "*.sale",
		"pos.till-*":      "pos.*",
		"'pos.>'":         "pos.>",
		"'pos.>":          "pos.>",
		"“plant/#”":       "plant.>",
		"pos.>\u200b":     "pos.>",
		"a.b,c.d":         "a.b c.d",
		"a/#,b/#":         "a.> b.>",
		"[a.>,b.>]":       "a.> b.>",
		`["a.b","c.d"]`:   "a.b c.d",
		"{a.>,b.>}":       "a.> b.>",
		"pos.>=SALES":     "pos.>",
		"pos>=SALES":      "pos.>",
		`hr.\>`:           "hr.>",
		"hr.&gt;":         "hr.>",
		"hr.＞":            "hr.>",
		"h\u200br.>":      "hr.>",
		"hr.{a,b}.>":      "hr.a.> hr.b.>",
		"{a,b}.{c,d}":     "a.c a.d b.c b.d",
		"a.b[0]":          "",
		"[a].b":           "",
		"{name}":          "",
		"a;b":             "a b",
		"hr.a;pay/#;":     "hr.a pay.>",
		"${name}.x":       "{name}.x",
		"s${n}.$name":     "s{n}.{name}",
		"$names.a":        "",
		"user.auth0|7":    "",
		"a.>;b.>":         "a.> b.>",

		"pos.>": "", "*.a": "", "{name}.cmd.>": "", "spBv1//0.>": "", "spBv1//0": "", "/.a.>": "", "a./20b": "",
		"$KV.b.dir/key": "", "files.a/b": "", "lang.C#": "", "lang.C++": "", "_INBOX.>": "", "o'clock": "", "a->b": "",
	} {
		var got []string
		if typo := CheckSubject(typed); typo != nil {
			got = typo.Meant
		}
		if !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%q: %q, want %q", typed, got, want)
		}
		for _, s := range got {
			if again := CheckSubject(s); again != nil {
				t.Errorf("the advice for %q is a slip: %v", typed, again)
			}
		}
	}
}

func TestDenied(t *testing.T) {
	for typed, covered := range map[string]string{
		"hr.>,pay.>":   "hr.a pay.a hr.>,pay.a",
		"hr.a,pay.b":   "hr.a pay.b hr.a,pay.b",
		"hr/#":         "hr hr.a.b hr/#",
		"hr.pay/#":     "hr.pay.a hr//pay.a",
		"[hr.>,pay.>]": "hr.a pay.a",
		"[hr.a":        "hr.a",
		"hr.>=HR":      "hr.a",
		"hr>":          "hr.a hr>",
		"hr.pay*":      "hr.pay hr.payroll hr.payroll.a *.payroll hr.*.a hr.>",
		"hr*":          "hr hr.a hrx hrx.a.b hrx.> *.a",
		"'hr-*',b*":    "hr-1 hr-1.a bonus.>",
		"hr/pay*":      "hr.payroll",
		"hr.a;pay.b":   "hr.a pay.b",
		`hr.\>`:        "hr.a",
		"hr.{a,b}.>":   "hr.a.x hr.b.x",
		"'hr.>,b.#'":   "hr.a b.c",
		"hr.>, pay.>":  "hr.a pay.a",
	} {
		own := &plan.Local{Deny: Denied([]string{typed})}
		denies := func(s string) bool {
			return len(plan.Merge(own, &plan.Plan{Exports: []plan.Export{{Subjects: []string{s}, To: "S"}}}).Exports) == 0
		}
		for s := range strings.FieldsSeq(covered) {
			if !denies(s) {
				t.Errorf("%q denies %q, but not %q", typed, own.Deny, s)
			}
		}
		if denies("pos.>") || denies("xhr.a") || typed == "hr.pay*" && denies("hr.news") {
			t.Errorf("%q denies too much: %q", typed, own.Deny)
		}
	}
}

func TestPermissionSlips(t *testing.T) {
	for typed, want := range map[string]string{
		"hr.>, pay.>": "hr.> pay.>", "hr.> pay.>": "hr.> pay.>", "hr, pay": "hr pay", "hr/# q": "hr.>",
		"hr.> workers": "", "jobs v1.>": "", "> *.prod": "",
	} {
		var got []string
		if typo := CheckPermission(typed); typo != nil {
			got = typo.Meant
		}
		if !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%q: %q, want %q", typed, got, want)
		}
	}
}

func TestListFlag(t *testing.T) {
	for text, want := range map[string]string{
		"": "", "a, b": "a b", `"a,b",c`: "a,b c", "a,b\r\nc\n\n": "a b c", "a.{b,c},d": "a.{b,c} d", "{name}.a,{n}": "{name}.a {n}",
	} {
		var got ListFlag
		if err := got.Set(text); err != nil || !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%q: %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestUnseen(t *testing.T) {
	for text, want := range map[string]string{
		"\u00a0a": "U+00A0", "a\u00a0b": "U+00A0", "a\u200b": "U+200B", "a\x00": "U+0000", "\u3000a": "U+3000", "Ko\u0308ln": "U+0308",
		"": "", "Köln Süd": "", "a\tb\n": "", "東京\u3000駅": "", "می\u200cروم": "", "हिंदी": "",
	} {
		if got, _ := Unseen(text); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}

func TestCheckHubRight(t *testing.T) {
	for typed, want := range map[string]string{
		"$JS.hub.API.STREAM.DELETE.*": "$JS.API.STREAM.DELETE.*",
		"$JS.hub.API.$KV.B.>":         "$KV.B.>",
		"$JS.API.>":                   "",
		"$JS.store-1.API.>":           "",
	} {
		var got string
		if typo := CheckHubRight(typed); typo != nil {
			got = typo.Meant[0]
		}
		if got != want {
			t.Errorf("%s: meant %q, want %q", typed, got, want)
		}
	}
}
