package vfs_test

import (
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"petiole/storage/vfs"
)

type changes []string

func (c *changes) Before(_ vfs.Change, path string) { *c = append(*c, path) }

// A watcher waits for the running changes of its store, and delays only that store's new ones.
// Simulated time passes meanwhile.
func TestWatchPausesOneStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own, other := filepath.Join("store", "msgs.db"), filepath.Join("store2", "msgs.db")
		start := time.Now()
		var running sync.WaitGroup
		change := func(path string, asks, begins time.Duration) {
			running.Go(func() {
				time.Sleep(asks)
				vfs.BeginChange(vfs.Commit, path)
				defer vfs.EndChange(path)
				if at := time.Since(start); at != begins {
					t.Errorf("the change of %s began at %v, want %v", path, at, begins)
				}
				time.Sleep(3 * time.Second)
			})
		}
		change(own, 0, 0)
		change(own, 2*time.Second, 8*time.Second)
		change(other, 2*time.Second, 2*time.Second)
		change(other, 9*time.Second, 9*time.Second)
		change(own, 20*time.Second, 20*time.Second)

		time.Sleep(time.Second)
		var seen changes
		unwatch, err := vfs.Watch("store", &seen, func() error {
			time.Sleep(5 * time.Second)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		unwatch()
		if at := time.Since(start); at != 11*time.Second {
			t.Errorf("unwatch returned at %v, want the end of the running change", at)
		}
		running.Wait()
		if !slices.Equal(seen, changes{own}) {
			t.Errorf("the watcher has seen %v", seen)
		}
	})
}
