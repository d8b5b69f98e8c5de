package rule

import (
	"cmp"
	"errors"
	"strings"
	"testing"
)

// canonical maps rules to their canonical text, or to "" if they are canonical.
var canonical = map[string]string{
	"changes deadband=2 heartbeat=1h":                                      "",
	"every=1h fields=Total stats=sum time=InvoiceDate by=Country tokens=1": "",
	`every=1d fields="Unit Price",a."b.c",Größe zone=America/New_York`:     "",
	" heartbeat=1h30m\tChanges\u00a0deadband=0.50\n":                       "changes deadband=0.5 heartbeat=90m",
	"changes deadband=0": "changes",
	`zone=utc stats=mean,MAX,min every=24h wait=60s time=t fields="a"`: "every=1d fields=a time=t",
	"every=90s zone=local wait=0 time=t fields=b,a tokens=2,1":         "every=90s fields=b,a time=t wait=0s tokens=2,1 zone=Local",

	"every=1h fields=v time=tag":                       "",
	"every=1h read=list:.,n,a.v,t time=tag":            "",
	`changes read=opcua deadband=ns=2;s=a:1,"b, c":2%`: "",
	"read=Kepware changes":                             "changes read=kepware",
	"changes by=id fields=v":                           "changes read=json fields=v by=id",
	"changes deadband=1.0%":                            "changes read=json deadband=1%",
	"changes fields=a:0.b deadband=a:0.b:0,2":          "changes read=json deadband=2,a:0.b:0 fields=a:0.b",
	"every=1h changes deadband=2":                      "changes read=json deadband=2 every=1h",
	"shifts=22:00,6:00,00:00":                          "every=1d read=json shifts=00:00,06:00,22:00",
	"every=1h stats=increase,min":                      "every=1h read=json stats=min,increase",
	"every=1s hold=1000s":                              "every=1s read=json hold=1000s",

	`changes fields=a[0],"b c"[2][10].d deadband=a[0]:1`: `changes read=json deadband=a[0]:1 fields=a[0],"b c"[2][10].d`,
	`changes fields="a[0]"`:                              "",
	`good=192,"no fault" changes read=kepware by=node`:   `changes read=kepware good=192,"no fault" by=node`,
	"wrap=4294967296,6553.60 every=1h stats=increase":    "every=1h read=json stats=increase wrap=6553.6,4294967296",
}

var refused = map[string]string{
	"":                                 `needs "changes" or "every"`,
	"changes deadbnad=2":               `unknown word "deadbnad"; did you mean "deadband"?`,
	"changes, deadband=2":              `unknown word "changes,"; did you mean "changes"?`,
	"window=1h":                        `unknown word "window"; did you mean "every"?`,
	"every:1h":                         `unknown word "every:1h"; did you mean "every=1h"?`,
	"every=1h sum":                     `unknown word "sum"; did you mean "stats=sum"?`,
	"every=1h stats=avg":               `unknown word "avg"; did you mean "mean"?`,
	"every=1h stats=median":            `unknown word "median"; accepted: min, max`,
	"every=1h stats=count":             "every summary has the count",
	"every = 1h":                       "no blank around the =",
	"every=60":                         `"every=60": accepted: 1d, or`,
	"every=7m":                         "divide an hour",
	"every=2h":                         "divide an hour",
	"every=0s":                         "divide an hour",
	"every=1h every=1d":                "twice",
	"every=1h deadband=2":              `"deadband" works only with "changes"`,
	"every=1h time=ts":                 `"time" works only with "fields"`,
	"every=1h wait=1m":                 `"wait" works only with "time"`,
	"every=1h fields=a, b":             "ends with a comma",
	"every=1h fields=a*b":              "no expressions",
	"every=1h fields=$.a":              "no expressions",
	"every=1h fields=a..b":             "is empty",
	"every=1h fields=a,a":              "twice",
	"every=1h fields=a by=b,c":         "only one field",
	"every=1h tokens=0":                "from 1 to 32",
	"every=1h zone=Berlin":             "unknown time zone",
	"every=1h zone=localtime":          "unknown time zone",
	"changes=2":                        "takes no value",
	"changes deadband=-1":              "not negative",
	"changes heartbeat=1500ms":         "whole seconds",
	`changes fields="a`:                "not closed",
	"changes fields=a\u200b":           "U+200B",
	"changes fields=a,b,c,d,e,f,g,h,i": "at most 8 fields",
	strings.Repeat("x", maxText+1):     "at most 1024 bytes",

	"changes read=kepwear":              `unknown word "kepwear"`,
	"changes read=list:a,b":             "ARRAY,NAME,VALUE",
	"changes read=json:a":               "only list",
	"changes read=senml fields=value":   "leave out",
	"every=1h read=kepware time=t":      "time=tag",
	"every=1h by=k":                     `"by" works only with "fields"`,
	"changes deadband=0,5":              "decimals with a point",
	"changes deadband=2kg":              "without a unit",
	"changes fields=a deadband=b:1":     "none of the rule's fields",
	"changes fields=a deadband=a:1,a:2": "twice",
	"changes every=1h tokens=1":         "keeps its subject",
	"changes hold=1h":                   `only with "every"`,
	"every=1h hold=1h tokens=1":         `not work with "tokens"`,
	"every=1h hold=1h fields=v time=t":  `not work with "time"`,
	"every=1d hold=8d":                  "to 7d",
	"every=1s hold=1001s":               "1000 windows",
	"every=1h shifts=06:00":             "divides a day",
	"shifts=24:00":                      "to 23:59",
	"shifts=06:00,6:00":                 "each once",

	"changes read=list:a,b,c good=1":              "the part GOOD",
	"changes read=kepware good=1,1":               "each once",
	"changes read=kepware good=1,2,3,4,5,6,7,8,9": "up to 8",
	"changes read=senml by=bu":                    "write by=u",
	"changes read=sparkplug good=Good":            "whole number",
	"changes read=sparkplug by=id":                "leave out",
	"changes fields=a[-1]":                        "phases[0]",
	"changes fields=a[*]":                         "phases[0]",
	"changes fields=[0]":                          "phases[0]",
	`changes fields=a[0],"a[0]"`:                  "twice",
	"every=1h wrap=65536":                         "add stats=increase",
	"every=1h stats=increase wrap=0":              "positive numbers",
	"every=1h stats=increase wrap=8,8.0":          "each once",

	"shifts=1:00,2:00,3:00,4:00,5:00,6:00,7:00,8:00,9:00,10:00,11:00,12:00,13:00": "up to 12",
}

func TestCanonical(t *testing.T) {
	for text, want := range canonical {
		if got, err := Canonical(text); got != cmp.Or(want, text) {
			t.Errorf("%q gives %q, %v", text, got, err)
		}
	}
}

func TestRefused(t *testing.T) {
	for text, want := range refused {
		_, err := Parse(text)
		if err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, ErrTooNew) != strings.HasPrefix(want, "unknown word") {
			t.Errorf("%q gives %v, want %q", text, err, want)
		}
	}
}

func TestTokensAndPatterns(t *testing.T) {
	r := Rule{Tokens: []int{3, 1}}
	for pattern, want := range map[string]string{"pos.>": "*.pos", "pos.*.sale": "sale.pos", "a.b.>": "*.a"} {
		if got, err := r.Pattern(pattern), r.CheckSubject(pattern); got != want || err != nil {
			t.Errorf("%q gives %q, %v; want %q", pattern, got, err, want)
		}
	}
	if r.CheckSubject("pos.*") == nil {
		t.Error("token 3 of 2 is accepted")
	}
}

func TestSparkplugNeedsAllMessageTypes(t *testing.T) {
	for pattern, fits := range map[string]bool{
		"spBv1//0.>": true, "spBv1//0.hall.>": true, "spBv1//0.*.*.line1": true, "*.hall.*.line1.>": true,
		"spBv1//0.*.DDATA.>": false, "spBv1//0.*.*": false, "spBv1.0.>": false,
	} {
		if err := (&Rule{Read: Sparkplug}).CheckSubject(pattern); (err == nil) != fits {
			t.Errorf("%q gives %v", pattern, err)
		}
	}
}

func FuzzCanonicalIsStable(f *testing.F) {
	for text := range canonical {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		first, err := Canonical(text)
		if err != nil {
			return
		}
		if r, _ := Parse(text); IsStrict(first) != (r.Read == Strict) {
			t.Errorf("%q has the format %q", first, r.Read)
		}
		if second, err := Canonical(first); second != first {
			t.Errorf("%q gives %q, and then %q, %v", text, first, second, err)
		}
	})
}
