package storagetool

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	engine "petiole/internal/jetstream"
	"petiole/internal/testkit/enginetest"
	"petiole/internal/testkit/testwait"
	"petiole/storage/vfs"
)

// Without a free byte or a reserve, the new file takes the room of the old one's free pages.
func TestCompactIntoFreePages(t *testing.T) {
	probe := must(os.Create(filepath.Join(t.TempDir(), "probe")))
	defer probe.Close()
	if !must(vfs.Punch(probe, 0, 4096)) {
		t.Skip("the file system has no holes")
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, ctx := t.TempDir(), t.Context()
	srv, e := enginetest.Start(t, engine.Options{Dir: dir, SegmentSize: 1 << 20})
	nc := must(nats.Connect("", nats.InProcessServer(srv), nats.Timeout(testwait.Patience)))
	js := must(jetstream.New(nc))
	stream := must(js.CreateStream(ctx, jetstream.StreamConfig{Name: "S"}))
	for range 40 { // too little for the background compaction
		must(js.Publish(ctx, "S", make([]byte, 100_000)))
	}
	check(e.Checkpoint())
	check(stream.Purge(ctx, jetstream.WithPurgeKeep(3)))
	check(e.Checkpoint())
	nc.Close()
	enginetest.Stop(t, srv, e)
	check(os.RemoveAll(filepath.Join(dir, "ballast")))

	file := must(filepath.Glob(filepath.Join(dir, "streams", "*", "msgs.db")))[0]
	taken := func() int64 { return must(os.Stat(file)).Sys().(*syscall.Stat_t).Blocks * 512 }
	s, size := open(t, dir), taken()
	s.free = func(string) (int64, error) { return max(size-taken(), 0), nil }
	if c := must(s.Compact(ctx, CompactOptions{All: true}))[0]; c.Report == nil || c.Report.Messages != 3 {
		t.Errorf("compacted: %+v", c)
	}
}
