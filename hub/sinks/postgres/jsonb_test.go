package postgres

import (
	"flag"
	"math/rand/v2"
	"strings"

	"petiole/hub/sinks/sink"
)

var payloads = flag.Int("payloads", 3000, "how many random payloads to compare with the server's jsonb")

// testJSONB compares sink.ValidJSONB with the server.
func testJSONB(f fixture) {
	w := f.writer(Options{Table: "unused"})
	must(f, w.connect(w.ctx))
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	text := func() string {
		return pick("", "", "a", "é", "😀", "\xff", "\xed\xa0\x80", "\x00", "\x7f", "\t", `\`, `\\`, `\"`, `\/`, "u0000",
			`\u0000`, `\u0001`, `\ud83d`, `\uDE00`, `\ud83d\ude00`, `\ufffd`, `\uffff`, `\u12`, "1e999999")
	}
	accepted := 0
	for range *payloads {
		value := pick(
			`"`+text()+text()+text()+`"`,
			pick("", "-")+pick("1", "99", "01")+pick("", ".5", ".50", ".")+
				pick("", "e", "E+2", "e131070", "e131071", "e131072", "e-16381", "e-16382", "e-16383", "e-16384", "e0000000000001", "e99999999999"),
		)
		payload := strings.ReplaceAll(pick("V", " V\r\n", "[true,V,0.0]", "{V:false}", `{"a":V,"a":null}`, "V V", "\ufeffV"), "V", value)
		_, err := w.query(w.ctx, nil, "SELECT WHERE $1::jsonb IS NULL", payload)
		if err == nil {
			accepted++
		}
		if got := sink.ValidJSONB([]byte(payload)); got != (err == nil) {
			f.Fatalf("ValidJSONB(%q) = %v, but the server says %v", payload, got, err)
		}
	}
	if accepted < *payloads/10 {
		f.Errorf("only %d payloads were valid", accepted)
	}
}
