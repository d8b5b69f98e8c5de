package leaf

import (
	"runtime"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/testwait"
)

// The edge program forces a garbage collection after it has checkpointed a large message. A leaf
// must not do that, because the program that embeds it controls the collector.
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
	if err := stop(); err != nil { // stopping the leaf writes a checkpoint
		t.Fatal(err)
	}

	runtime.ReadMemStats(&after)
	if n := after.NumForcedGC - before.NumForcedGC; n > 0 {
		t.Errorf("the leaf forced %d garbage collections", n)
	}
}
