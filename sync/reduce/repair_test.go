package reduce

import (
	"bytes"
	"encoding/json"
	"testing"
	"unicode/utf8"
)

var repairs = map[string]string{
	"\ufeff {\"a\":1}\r\n\x00\x00\n":        `{"a":1}`,
	"{\"\xb0C\":\"M\xfcller ä\"}":           `{"°C":"Müller ä"}`,
	`[nan,-NaN, +INF ,-Infinity,{"a":inf}]`: `[null,null, null ,null,{"a":null}]`,
	`{"nan":"a \" inf ","b":"\\","c":NAN}`:  `{"nan":"a \" inf ","b":"\\","c":null}`,
	`[info,1inf,--nan,nan0]`:                `[info,1inf,--nan,nan0]`,
	"nan":                                   "null",
	`"\`:                                    `"\`,
	"":                                      "",
}

func TestRepair(t *testing.T) {
	for payload, want := range repairs {
		if got := string(Repair([]byte(payload))); got != want {
			t.Errorf("%q gives %q, want %q", payload, got, want)
		}
	}
}

func FuzzRepairKeepsValidJSON(f *testing.F) {
	for payload, repaired := range repairs {
		f.Add(payload)
		f.Add(repaired)
	}
	f.Fuzz(func(t *testing.T, text string) {
		payload := []byte(text)
		got := Repair(payload)
		if string(payload) != text || !utf8.Valid(got) || json.Valid(payload) && utf8.Valid(payload) && !bytes.Equal(got, bytes.TrimSpace(payload)) {
			t.Errorf("%q gives %q, and becomes %q", text, got, payload)
		}
	})
}
