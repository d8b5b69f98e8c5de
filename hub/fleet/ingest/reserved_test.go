package ingest

import (
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestQuickTestMissesNoReservedLine(t *testing.T) {
	parts := rapid.SampledFrom([]string{
		"NATS/1.0", "\r\n", "\r", "\n", " ", ":", "=", "-", "Petiole", "pETIOLE", "%50etiole", "%2D", "Edge", "Nmqtt-Prop", "Nats-Msg-Id",
	})
	rapid.Check(t, func(t *rapid.T) {
		for range 100 {
			if header := []byte(strings.Join(rapid.SliceOfN(parts, 0, 6).Draw(t, "parts"), "")); reserved.In(header) && !mayBeReserved(header) {
				t.Fatalf("%q is missed", header)
			}
		}
	})
	if mayBeReserved([]byte("NATS/1.0\r\nNats-Msg-Id: sale-1-petiole\r\n\r\n")) {
		t.Error("a sale's header needs the full test")
	}
}
