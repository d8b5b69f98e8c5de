package multiraft

import (
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A snapshot contains the state at the end of its transfer. So writes during the transfer do not
// count against the limit on entries that are kept for the receiver.
func TestHoldRestartsAtTheSnapshot(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, z *node) {
		g, r := a.machine(stream).g, a.machine(stream)
		c.agree(stream)
		c.isolate(z)
		_, generation, ok := g.beginShip(z.machine(stream).g.self, 0)
		if !ok {
			t.Fatal("the leader refuses a snapshot")
		}
		defer g.endTask(func() { g.endHold(true) })
		c.write(stream, 300) // more entries than are kept in memory for a snapshot's receiver
		time.Sleep(3 * time.Second)
		index := r.state().Index
		_, err := g.trailer(index, generation)
		c.must(err)
		c.write(stream, 150) // more entries than the log normally keeps
		time.Sleep(3 * time.Second)
		g.do(func() {
			if g.store.before.index > index {
				t.Errorf("the entries through %d are gone, and the snapshot ends at %d", g.store.before.index, index)
			}
		})
	})
}

// The sender of a snapshot finishes long before the receiver has stored it. The sender must keep
// the entries after the snapshot until then.
func TestHoldWaitsForTheReceiver(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, z *node) {
		g, self := a.machine(stream).g, z.machine(stream).g.self
		conn, err := z.Dial(t.Context(), a.id)
		c.must(err)
		ch := &chunks{conn: conn}
		c.must(ch.send(appendUints(nil, wireVersion, uint64(stream), uint64(g.self), uint64(self), 0)))
		_, err = ch.next()
		c.must(err)
		c.must(new(receivedSnapshot).readTrailer(ch, self))
		for _, want := range []int{1, 0} {
			synctest.Wait()
			g.do(func() {
				if g.hold.transfers != want {
					t.Errorf("%d transfers, want %d", g.hold.transfers, want)
				}
			})
			conn.Close()
		}
	})
}

func TestHoldLastsWhileTheReceiverCatchesUp(t *testing.T) {
	const saved = 10
	g := &Group{h: &Host{o: Options{Budget: 1 << 20}}}
	g.beginHold()
	g.endHold(true)
	for g.everywhere = 1; g.everywhere < saved; g.everywhere++ {
		if g.h.now.Add(holdTicks / 2); g.unheld(saved) != g.everywhere {
			t.Fatalf("the hold has ended at entry %d of %d", g.everywhere, saved)
		}
	}
	if g.h.now.Add(holdTicks); g.unheld(2*saved) != 2*saved {
		t.Error("the hold outlasts a receiver that has stopped")
	}
}

// The sender of a snapshot must not time out while the receiver reads nothing because it is busy
// removing or erasing much of what it has stored.
func TestSourceWaitsLongerInALongTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer near.Close()
		c := &chunks{conn: near, began: time.Now()}
		time.Sleep(time.Hour)
		time.AfterFunc(10*time.Minute, func() { io.CopyN(io.Discard, far, chunkHeader) })
		if err := c.send(nil); err != nil {
			t.Fatal(err)
		}
		if c.send(nil) == nil {
			t.Error("a chunk that nobody reads was sent")
		}
	})
}

func TestStatusNamesASnapshotWithoutRoom(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, _, _, z *node) {
		r := z.machine(stream)
		r.full.Store(true)
		c.isolate(z)
		c.write(stream, 300)
		time.Sleep(3 * time.Second)
		c.heal()
		c.until("the cause", func() bool { return strings.Contains(r.g.Status().SnapshotError, "make room") })
		r.full.Store(false)
		c.until("the snapshot", func() bool { return r.installs.Load() > 0 && r.g.Status().SnapshotError == "" })
	})
}
