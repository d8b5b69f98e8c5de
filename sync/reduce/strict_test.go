package reduce

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

// The digests come from running this file in version 0.4, the last one in 0.5. They cover results, headers, counts and
// stored bytes, for random messages that need no repair.
func TestStrictRulesEqualVersion04(t *testing.T) {
	values := strings.Fields(`1 1.0 2 -3.5 9 1e30 "2" "0E17" "on" "nan" "ä\u0000" true false null [1] {"b":4} {"b":7,"c":1} {"B":4}`)
	for text, want := range map[string]string{
		"changes":              "338e71bb86790c5a",
		"changes deadband=2":   "e0cd6fab940bbaaf",
		"changes fields=v,a.b": "ca2530fb7a6e3830",
		"changes deadband=2 heartbeat=10m fields=v,k": "34aceae0574bc809",
		"every=5m":                         "84576a3be3a322d7",
		"every=1s fields=v time=t wait=0s": "551bf5f93c0a0805",
		"every=1d fields=v,a.b by=k zone=Europe/Berlin":                                 "4bd3eaf9001e020e",
		"every=10m fields=v,a.b stats=min,max,mean,sum,first,last time=t by=k tokens=2": "837582e92403d3a6",
	} {
		d, rng, digest := newDriver(t, text), rand.New(rand.NewPCG(4, 0)), sha256.New()
		d.maxKeys = 4
		pick := func(list ...string) string { return list[rng.IntN(len(list))] }
		var now time.Duration
		for i := range 3000 {
			now += time.Duration(rng.IntN(150)-10)*time.Second - time.Duration(rng.IntN(200)/199)*time.Hour
			stamp := fmt.Sprint(epoch + int64(now) + rng.Int64N(9e11) - 7e11)
			if d.Rule().Time != nil && d.Rule().Every > time.Minute { // a slow clock; version 0.4 let a backlog wait as long
				stamp = fmt.Sprint(epoch + int64(now) + rng.Int64N(6e10) - 3e11)
			}
			object := fmt.Sprintf(`{%q:%s,%q:%s,%q:%s,%q:%s}`, pick("v", "v", "V"), pick(values...), pick("a", "x"), pick(values...),
				pick("k", "k", "y"), pick(values...), pick("t", "t", "t", "T"), pick(stamp, stamp, stamp, "null"))
			subject, data := pick("s", "s.1", "s.1", "s.2", "t.2", strings.Repeat("s.", 130)+"s"), pick(object, object, object, pick(values...), pick("", "ERR", object[:9]))
			for range 1 + rng.IntN(2) {
				d.add(now, subject, data)
			}
			if i%1000 == 999 {
				d.SetRule(d.Rule())
			}
			if rng.IntN(3) == 0 {
				d.commit()
				d.restart()
				if r := d.Rule(); r.Changes && r.Fields != nil { // version 0.4 also stored a guess at renamed fields
					c := d.Counts()
					fmt.Fprint(digest, c.Sent, c.Unchanged, c.Unreadable, c.Untracked, len(d.state))
				} else {
					fmt.Fprintf(digest, "%x %x %s", d.stored, d.state, d.Unmatched())
				}
			}
		}
		d.finish()
		fmt.Fprintf(digest, "%x", d.sent)
		if got := fmt.Sprintf("%.8x", digest.Sum(nil)); got != want {
			t.Errorf("%q gives %s, want %s", text, got, want)
		}
	}
}
