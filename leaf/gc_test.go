package leaf

import (
	"runtime"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testwait"
)

// The edge program forces a collection after it checkpoints a large message. A leaf must leave
// the collector to the program that embeds it.
func TestLeafForcesNoCollection(t *testing.T) {
	const size = 5 << 20
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)

	l, stop := start(t, Config{StoreDir: t.TempDir(), MaxPayload: size})
	js, err := jetstream.New(connect(t, l, ""), jetstream.WithDefaultTimeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "LARGE"}); err != nil {
		t.Fatal(err)
	}
	if _, err := js.Publish(t.Context(), "LARGE", make([]byte, size)); err != nil {
		t.Fatal(err)
	}
	if err := stop(); err != nil { // writes a checkpoint
		t.Fatal(err)
	}

	runtime.ReadMemStats(&after)
	if n := after.NumForcedGC - before.NumForcedGC; n > 0 {
		t.Errorf("the leaf forced %d garbage collections", n)
	}
}
