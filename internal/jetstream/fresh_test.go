package jetstream

import (
	"io/fs"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
)

// A store without messages uses little disk space, including the file that reserves space for
// checkpoints.
func TestFreshStoreIsSmall(t *testing.T) { bubble.Test(t, testFreshStoreIsSmall) }

func testFreshStoreIsSmall(t *testing.T) {
	const most = 10 << 20
	dir := t.TempDir()
	n := startInProcess(t, dir, func(o *Options) { o.SegmentSize = 0 })
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	if err := n.e.stores.saveCatalog(); err != nil { // this gives the new stream's file its final name
		t.Fatal(err)
	}
	n.e.housekeeping.Wake()
	for begun := time.Now(); n.e.space.Ballast() == 0 || n.e.journal.Stats().Spares < 2; time.Sleep(time.Millisecond) {
		if time.Since(begun) > testwait.Patience {
			t.Fatal("there is no ballast, or no reserve")
		}
	}
	synctest.Wait() // wait until no file is being renamed
	total := int64(0)
	if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		fi, err := d.Info()
		total += fi.Size()
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if total > most {
		t.Errorf("a store without messages takes %d bytes, want %d at most", total, most)
	}
}
