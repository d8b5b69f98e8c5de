package frame

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	_ "petiole/internal/testkit/seeded"
)

// Each report survives encoding and decoding, and one that differs little from the previous report
// takes few bytes.
func TestReports(t *testing.T) {
	var enc Reporter
	var dec ReportDecoder
	var largest int
	for i := range 2000 {
		doc := []byte(fmt.Sprintf(`{"n":1,"export":{"stream":"POS","to":"SALES","waiting_msgs":%d,"waiting_bytes":%d,"error":""}}`, 40_000+i*7, 9_000_000+i*931))
		if i%400 == 7 { // an unrelated document of the maximum size
			doc = []byte(strings.Repeat(fmt.Sprint(rand.Uint64()), MaxReport)[:MaxReport])
		}
		wire := enc.Append(nil, doc)
		if i%400 > 8 {
			largest = max(largest, len(wire))
		}
		r := NewReader(bytes.NewReader(wire), 0)
		r.Brief = true
		typ, rest, err := r.Next(nil)
		if err != nil || typ != TypeReport {
			t.Fatalf("%d: %v, %v", i, typ, err)
		}
		if got, err := dec.Append(nil, rest); err != nil || !bytes.Equal(got, doc) {
			t.Fatalf("%d: %q, %v; want %q", i, got, err, doc)
		}
	}
	if largest > 40 {
		t.Errorf("two figures that have changed take %d bytes", largest)
	}
}

func TestReportsRefused(t *testing.T) {
	var enc Reporter
	wire := enc.Append(nil, []byte(`{"n":0}`))
	for at := briefHeader; at < len(wire); at++ {
		bad := bytes.Clone(wire[briefHeader:])
		bad[at-briefHeader] ^= 4
		if got, err := new(ReportDecoder).Append(nil, bad); !errors.Is(err, ErrChecksum) && !errors.Is(err, ErrMalformed) {
			t.Errorf("byte %d changed: %q, %v", at, got, err)
		}
	}
	if _, err := new(ReportDecoder).Append(nil, nil); !errors.Is(err, ErrMalformed) {
		t.Error(err)
	}
}
