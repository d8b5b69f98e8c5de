package frame

import (
	"crypto/rand"
	"testing"
)

// The buffer of a large message grows geometrically, not frame by frame.
func TestAppendLargeContent(t *testing.T) {
	payload := make([]byte, MaxPayload)
	rand.Read(payload)
	var buf []byte
	copied := 0
	for range 64 {
		before := buf
		if buf = Append(buf, TypeBatch, payload, true); cap(buf) != cap(before) {
			copied += len(before)
		}
	}
	if copied > 8*len(buf) {
		t.Errorf("%d bytes were copied to append %d", copied, len(buf))
	}
}
