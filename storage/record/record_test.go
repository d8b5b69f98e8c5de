package record_test

import (
	"bytes"
	"errors"
	"testing"

	"petiole/storage/record"
)

// Releases have stored both layouts. The content is that of the CRCs' published check values.
func TestLayoutsStayAndShowDamage(t *testing.T) {
	const content = "123456789"
	for stored, format := range map[string]record.Format{
		"kind 1 cbf43926\n" + content:                     {Magic: "kind 1"},
		"KIND1\x00\x00\x00\x09\xe3\x06\x92\x83" + content: {Magic: "KIND1", Binary: true},
	} {
		if got := format.Encode([]byte(content)); string(got) != stored {
			t.Errorf("encoded %q, want %q", got, stored)
		}
		var n int
		if err := format.DecodeJSON([]byte(stored), &n); err != nil || n != 123456789 {
			t.Errorf("%q: decoded %d, %v", stored, n, err)
		}
		for bit := range 8 * len(stored) {
			flipped := []byte(stored)
			flipped[bit/8] ^= 1 << (bit % 8)
			for _, bad := range [][]byte{flipped, flipped[:bit/8]} {
				if _, err := format.Read(bytes.NewReader(bad)); !errors.Is(err, record.ErrDamaged) {
					t.Errorf("%q: %v", bad, err)
				}
			}
		}
	}
}
