//go:build !windows

package jetstream

import (
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/filestore"
	"petiole/internal/testkit/bubble"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
)

// noNewFiles refuses to create the files of streams while full is set.
func noNewFiles(full *atomic.Bool) func(*Options) {
	return func(o *Options) {
		o.FS = steadyFS{vfs.OS}
		o.openStore = func(dir string, o msgstore.Options) (filestore.Backing, error) {
			if _, err := os.Stat(filepath.Join(dir, msgstore.FileName)); err != nil && full.Load() {
				return nil, syscall.ENOSPC
			}
			return msgstore.Open(dir, o)
		}
	}
}

// expectWhole checks that stream S is online with the given number of messages, and that no damage
// was reported.
func expectWhole(t *testing.T, n *node, messages int) {
	t.Helper()
	synctest.Wait()
	s, ok := n.e.Stream("S")
	if !ok {
		t.Fatalf("the stream does not serve: %+v", n.e.OfflineStreams())
	}
	if st, damage := s.State(), n.e.Damage(); st.Msgs != uint64(messages) || st.Last != st.Msgs || damage != (DamageStats{}) {
		t.Errorf("state %+v, damage %+v; want %d messages and no damage", st, damage, messages)
	}
}

// The server starts on a full disk, and cannot recreate the file of a new stream that was never
// synced. It still serves the other streams, and the new stream's records stay in the log.
func TestDraftAtStartOnFullDisk(t *testing.T) {
	for _, c := range []struct{ others, messages int }{{0, 3}, {1, 0}, {1, 3}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { testDraftAtStartOnFullDisk(t, c.others, c.messages) })
		})
	}
}

func testDraftAtStartOnFullDisk(t *testing.T, others, messages int) {
	n := startInProcess(t, t.TempDir())
	_, js := n.connect()
	for i := range others {
		createStream(t, js, jetstream.StreamConfig{Name: fmt.Sprint("OTHER", i)})
	}
	synctest.Wait()
	dir := func() string {
		n.e.catalog.Pause()
		defer n.e.catalog.Resume()
		createStream(t, js, jetstream.StreamConfig{Name: "S"})
		for range messages {
			must(js.Publish(testContext(t), "S", nil))
		}
		return copyLive(t, n.dir)
	}()
	var full atomic.Bool
	full.Store(true)
	for start := range 3 { // from the second start on, the saved catalog lists the new stream
		n.stop()
		n = startInProcess(t, dir, noNewFiles(&full))
		_, js = n.connect()
		if got := len(n.e.Streams()); got != others {
			t.Errorf("start %d: %d streams serve, want %d", start, got, others)
		}
		if _, err := js.Publish(testContext(t), "S", nil); errorCode(err) != 10023 {
			t.Fatalf("start %d: publish: %v, want error 10023", start, err)
		}
	}
	synctest.Wait()
	full.Store(false)
	n.e.space.Again()
	expectWhole(t, n, messages)
}

// lostDraft is a new stream's file whose first sync finds the disk full. Its Install method, which
// does that sync, waits for a signal from the test.
type lostDraft struct {
	*msgstore.Store
	proceed <-chan struct{}
}

func (d lostDraft) Install() error  { <-d.proceed; return msgstore.ErrDraftLost }
func (lostDraft) Checkpoint() error { return msgstore.ErrDraftLost }

// If the first sync of a new stream's file finds the disk full, the file is rebuilt from the log
// when there is space.
func TestLostDraft(t *testing.T) {
	for _, by := range []string{"catalog", "checkpoint"} {
		t.Run(by, func(t *testing.T) { bubble.Test(t, func(t *testing.T) { testLostDraft(t, by) }) })
	}
}

func testLostDraft(t *testing.T, by string) {
	var full atomic.Bool
	proceed := make(chan struct{})
	n := startInProcess(t, t.TempDir(), func(o *Options) {
		noNewFiles(&full)(o)
		open := o.openStore
		o.openStore = func(dir string, o msgstore.Options) (filestore.Backing, error) {
			if o.Draft {
				return lostDraft{must(msgstore.Open(dir, o)), proceed}, nil
			}
			return open(dir, o)
		}
	})
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S"})
	publishN(t, js, "S", 3)
	full.Store(true)
	if by == "checkpoint" {
		if err := n.e.checkpointer.Checkpoint(must2(n.e.Stream("S")).replica); err != nil {
			t.Error(err)
		}
	}
	close(proceed)
	synctest.Wait()
	if _, err := js.Publish(testContext(t), "S", nil); errorCode(err) != 10023 {
		t.Errorf("publish: %v, want error 10023", err)
	}
	full.Store(false)
	n.e.space.Again()
	expectWhole(t, n, 3)
	n.stop()
	expectWhole(t, startInProcess(t, n.dir), 3)
}
