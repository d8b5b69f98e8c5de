package jetstream

import (
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/filestore"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/storage/msgstore"
)

// A checkpoint that cannot open the stream's file on a full disk is retried when there is space.
// That holds even if the space becomes available right after the failure.
func TestCheckpointOpensFileLater(t *testing.T) { bubble.Test(t, testCheckpointOpensFileLater) }

func testCheckpointOpensFileLater(t *testing.T) {
	dir := t.TempDir()
	var full atomic.Bool
	n := startInProcess(t, dir, func(o *Options) {
		o.openStore = func(store string, o msgstore.Options) (filestore.Backing, error) {
			if full.Load() {
				// On a full disk the engine removes the ballast file (reserved disk space) and
				// retries the open at once. That retry must fail too, so let the disk have space
				// again only when the ballast is gone.
				if _, err := os.Stat(filepath.Join(dir, "ballast")); errors.Is(err, os.ErrNotExist) {
					full.Store(false)
				}
				return nil, syscall.ENOSPC
			}
			return msgstore.Open(store, o)
		}
	})
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 10)
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	s := must2(n.e.Stream("S"))
	testwait.Until(t, "its file is closed", func() bool { return must(s.replica.CloseIdle()) })
	s.replica.Repaired(&msgstore.RepairReport{}, time.Now()) // gives the next checkpoint only metadata to write and no messages, as an acknowledgement would
	synctest.Wait()                                          // wait for the housekeeper now, or it could recreate the ballast file later
	full.Store(true)
	if err := n.e.checkpointer.Checkpoint(s.replica); err != nil {
		t.Error(err)
	}
	if full.Load() {
		t.Error("the file was not opened")
	}
	if from := s.replica.Holds(); from != 0 {
		t.Errorf("the log has to keep %d", from)
	}
}

// The log stays within its size budget even if the housekeeper is slow to save the catalog.
func TestLateCatalogKeepsLogBudget(t *testing.T) { bubble.Test(t, testLateCatalogKeepsLogBudget) }

func testLateCatalogKeepsLogBudget(t *testing.T) {
	const budget = 256 << 10
	n := startInProcess(t, t.TempDir(), func(o *Options) { o.SegmentSize, o.WALBudget = 64<<10, budget })
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S"})
	synctest.Wait()
	group := must2(n.e.Stream("S")).replica.Group
	n.e.catalog.Put(must2(n.e.catalog.Record(uint64(group))), 1) // an unsaved catalog change that does not wake the housekeeper
	for range 64 {
		must(js.Publish(testContext(t), "S", make([]byte, 16<<10)))
		synctest.Wait()
	}
	if size := n.e.journal.Size(); size > budget+budget/2 {
		t.Errorf("the log takes %d bytes, its budget is %d", size, budget)
	}
}
