package imports

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/space"
	"petiole/storage/vfs"
)

func needHoles(t *testing.T) {
	probe := must(os.Create(filepath.Join(t.TempDir(), "probe")))
	defer probe.Close()
	if !must(vfs.Punch(probe, 0, 4096)) {
		t.Skip("the file system has no holes")
	}
}

func onSparseDisk(r *rig) {
	r.disk = &smallDisk{FS: vfs.OS, taken: func(fi os.FileInfo) int64 { return fi.Sys().(*syscall.Stat_t).Blocks * 512 }}
}

// On a disk with no byte free and no ballast, a purge makes room for other streams.
func TestPurgeFreesAFullDisk(t *testing.T) {
	needHoles(t)
	for name, c := range map[string]struct{ streams, msgs, keep int }{
		"all of a stream":  {1, 60, 0},
		"most of a stream": {1, 120, 20},
		"small streams":    {4, 12, 0},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				r.sell(1)
				var streams []natsjs.Stream
				for i := range c.streams {
					name := fmt.Sprint("S", i)
					streams = append(streams, must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: name})))
					for range c.msgs {
						must(r.edge.js.Publish(r.ctx, name, make([]byte, 100_000)))
					}
				}
				check(r.edge.engine.Checkpoint())
				synctest.Wait()
				check(os.Remove(filepath.Join(r.edge.dir, "ballast")))
				r.disk.leave(0)
				r.edge.engine.ReserveMargin() // makes the engine look at the disk
				time.Sleep(2 * space.Retry)
				r.disk.leave(0)
				if _, err := r.edge.js.Publish(r.ctx, "own", nil); err == nil {
					t.Fatal("the full disk takes a message")
				}
				for _, s := range streams {
					check(s.Purge(r.ctx, natsjs.WithPurgeKeep(uint64(c.keep))))
				}
				time.Sleep(4 * space.Retry)
				must(r.edge.js.Publish(r.ctx, "own", nil))
				equal(t, "messages kept", len(r.edge.messages("S0")), c.keep)
			}, onSparseDisk)
		})
	}
}

// The disk is full while an export's backlog waits, and no longer, although keep asks for the messages.
func TestDeliveryFreesAFullDisk(t *testing.T) {
	needHoles(t)
	simulate(t, func(t *testing.T, r *rig) {
		e, hold := r.edge.engine, command.Hold{To: "PLANT", Rules: command.HoldLimits | command.HoldFrees | command.HoldKeep(time.Hour)}
		e.OnKeep(func(string, string) []command.Hold { return []command.Hold{hold} })
		r.sell(0)
		for range 100 {
			must(r.edge.js.Publish(r.ctx, "own", make([]byte, 100_000)))
		}
		check(e.Checkpoint())
		synctest.Wait()
		r.disk.leave(0)
		e.ReserveMargin() // makes the engine look at the disk
		time.Sleep(2 * space.Retry)
		r.disk.leave(0)
		own, _ := e.Stream("OWN")
		for _, step := range []struct {
			delivered, left uint64
			full            bool
		}{{0, 100, true}, {20, 100, true}, {98, 2, false}} {
			confirmed := hold
			confirmed.Through = step.delivered
			check(own.Confirm(&confirmed))
			time.Sleep(20 * space.Retry)
			equal(t, "full", e.Space().Full, step.full)
			equal(t, "messages", own.State().Msgs, step.left)
		}
	}, onSparseDisk)
}
