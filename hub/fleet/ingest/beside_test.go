package ingest_test

import (
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/ingest"
	"petiole/internal/testkit/testwait"
	"petiole/sync/transfer"
)

// An export that waits for space in a full stream blocks no other export, however much of its data
// is in flight.
func TestFullStreamHoldsUpNoOther(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, hjs := pair(t, func(o *ingest.Options) { o.Patience = 10 * testwait.Patience })
		ctx := context.Background()
		for _, name := range []string{"JOBS", "READINGS"} {
			if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: []string{name}}); err != nil {
				t.Fatal(err)
			}
		}
		noise := rand.NewChaCha8([32]byte{}) // random data, so that compression does not shrink it
		for range 32 {
			job := make([]byte, 60_000)
			noise.Read(job)
			if _, err := js.Publish(ctx, "JOBS", job); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := hjs.CreateStream(ctx, jetstream.StreamConfig{Name: "PLANT", Subjects: []string{"unused"}, MaxMsgs: 1, Discard: jetstream.DiscardNew}); err != nil {
			t.Fatal(err)
		}
		l := startEdge(t, edge, h, transfer.Export{Stream: "JOBS", To: "PLANT"}, transfer.Export{Stream: "READINGS", To: "PLANT2"})
		testwait.Until(t, "the stream is full", through(l, 1))
		testwait.Until(t, "the line is full of jobs", func() bool { return l.Status().Exports[0].InFlight >= 256<<10 })
		for i := range 100 {
			if _, err := js.Publish(ctx, "READINGS", nil); err != nil {
				t.Fatal(err)
			}
			testwait.Until(t, "a reading arrives", func() bool { return l.Status().Exports[1].Through == uint64(i+1) })
		}
		if st := l.Status(); st.Connects != 1 || st.Exports[0].Through != 1 {
			t.Errorf("%+v", st)
		}
	})
}

// After the hub's stream is repaired, the export is still told that the stream is full.
func TestFullAfterRepair(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, hjs := pair(t, func(o *ingest.Options) { o.Patience = 10 * time.Millisecond })
		ctx := context.Background()
		if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}}); err != nil {
			t.Fatal(err)
		}
		plant, err := hjs.CreateStream(ctx, jetstream.StreamConfig{Name: "PLANT", Subjects: []string{"unused"}, MaxMsgs: 200, Discard: jetstream.DiscardNew})
		if err != nil {
			t.Fatal(err)
		}
		publish(t, js, 1, 200)
		l := startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT"})
		testwait.Until(t, "the stream is full", func() bool { return through(l, 200)() && last(h, "PLANT") == 200 })
		if err := h.engine.Checkpoint(); err != nil {
			t.Fatal(err)
		}

		// Destroy all but the first pages of the stream's file. The next request finds the damage.
		files, err := filepath.Glob(filepath.Join(h.dir, "streams", "*", "msgs.db"))
		if err != nil || len(files) != 1 {
			t.Fatal(files, err)
		}
		f, err := os.OpenFile(files[0], os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		st, err := f.Stat()
		if err != nil {
			t.Fatal(err)
		}
		const kept = 2 * 4096
		if _, err := f.WriteAt(make([]byte, st.Size()-kept), kept); err != nil {
			t.Fatal(err)
		}
		old, _ := h.engine.Stream("PLANT")
		if err := plant.DeleteMsg(ctx, 5); err == nil {
			t.Fatal("the damage is not noticed")
		}
		testwait.Until(t, "the stream serves again", func() bool { now, ok := h.engine.Stream("PLANT"); return ok && now != old })

		publish(t, js, 201, 300)
		testwait.Until(t, "the edge is told", func() bool {
			x := l.Status().Exports[0]
			return x.Failing && strings.Contains(x.LastError, "is full: raise its limits")
		})
	})
}
