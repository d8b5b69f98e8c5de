//go:build !windows

package jetstream

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
)

// A new stream survives a crash even if only its log records exist. Its file is permanent by the
// time the saved catalog lists the stream.
func TestDrafts(t *testing.T) {
	const streams = 3
	for _, maxOpen := range []int{1, DefaultMaxOpenStores} {
		t.Run(fmt.Sprint("max open ", maxOpen), func(t *testing.T) {
			n := startNode(t, t.TempDir(), func(o *Options) { o.MaxOpenStores = maxOpen })
			_, js := n.connect()
			n.e.catalog.Pause()
			resume := sync.OnceFunc(n.e.catalog.Resume)
			defer resume()
			for i := range streams {
				name := fmt.Sprint("S", i)
				createStream(t, js, jetstream.StreamConfig{Name: name})
				must(js.Publish(testContext(t), name, nil))
			}
			files := func(want error) {
				t.Helper()
				for _, s := range n.e.Streams() {
					if _, err := os.Stat(n.e.dir.StoreFile(s.replica.Group)); !errors.Is(err, want) {
						t.Errorf("file of %s: %v, want %v", s, err, want)
					}
				}
			}
			dirs := []string{n.dir}
			if maxOpen >= streams { // check this only if all files may stay open: closing a file would already have made it permanent
				files(fs.ErrNotExist)
				dirs = append(dirs, copyLive(t, n.dir))
			}
			resume()
			if err := n.e.stores.saveCatalog(); err != nil {
				t.Fatal(err)
			}
			files(nil)
			n.crash()
			for _, dir := range dirs {
				e, messages := startNode(t, dir).e, uint64(0)
				for _, s := range e.Streams() {
					messages += s.State().Msgs
				}
				if parked := e.repairs.QuarantinedFiles.Load(); messages != streams || parked != 0 {
					t.Errorf("recovered %d messages and parked %d files, want %d and none", messages, parked, streams)
				}
			}
		})
	}
}
