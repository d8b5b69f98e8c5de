package storagetool

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	engine "petiole/internal/jetstream"
	"petiole/internal/testkit/enginetest"
	"petiole/internal/testkit/testwait"
)

func TestDecompress(t *testing.T) {
	dir, ctx, sale := t.TempDir(), t.Context(), bytes.Repeat([]byte("sale "), 100)
	srv, e := enginetest.Start(t, engine.Options{Dir: dir, SegmentSize: 1 << 20})
	nc := must(nats.Connect("", nats.InProcessServer(srv), nats.Timeout(testwait.Patience)))
	js := must(jetstream.New(nc))
	for name, how := range map[string]jetstream.StoreCompression{"S": jetstream.S2Compression, "PLAIN": jetstream.NoCompression} {
		must(js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Compression: how}))
		for range perStream {
			must(js.Publish(ctx, name, sale))
		}
	}
	nc.Close()
	enginetest.Stop(t, srv, e)

	s := open(t, dir)
	for _, r := range must(s.streams()) { // as after the loss of meta.db
		must(0, s.unmarkCompressed(r.Group))
	}
	if done := must(s.Compact(ctx, CompactOptions{Decompress: true})); len(done) != 1 || done[0].Report == nil || done[0].Report.Messages != perStream {
		t.Fatalf("decompressed: %+v", done)
	}
	for _, r := range must(s.streams()) {
		if n := bytes.Count(must(os.ReadFile(filepath.Join(dir, r.Dir, "msgs.db"))), sale); r.Compressed || n < perStream/2 {
			t.Errorf("%+v has %d plain messages", r, n)
		}
	}
}
