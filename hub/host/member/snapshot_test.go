package member_test

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/simnet"
	"petiole/storage/vfs"
)

// tightDisk reports the free space that a test sets.
type tightDisk struct {
	vfs.FS
	free atomic.Int64
}

func (d *tightDisk) Free(string) (int64, error) { return d.free.Load(), nil }

// lineCounter counts the log lines that contain a given text.
type lineCounter struct {
	text string
	n    atomic.Int64
}

func (c *lineCounter) Write(line []byte) (int, error) {
	c.n.Add(int64(bytes.Count(line, []byte(c.text))))
	return len(line), nil
}

// A node misses more entries than the Raft log keeps, so it needs a snapshot. It waits for disk
// space, and then fetches only the messages that it lacks.
func TestNode_CatchesUpWithWhatItLacks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const size, had, missed = 32 << 10, 200, 30
		network, disk := simnet.New(), &tightDisk{FS: vfs.OS}
		installs, warnings := &lineCounter{text: "installed a snapshot"}, &lineCounter{text: "no room for a snapshot"}
		disk.free.Store(64 << 20)
		c := nodetest.Start(t, nodetest.Options{Net: network, Configure: func(i int, c *nodetest.Config) {
			c.Node.Cluster.Host.Budget, c.Node.Cluster.Host.SegmentSize = 512<<10, 128<<10
			if i == 2 {
				c.Engine.FS = disk
				c.Node.Log = slog.New(slog.NewTextHandler(io.MultiWriter(t.Output(), installs, warnings), nil))
			}
		}})
		check := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		js, _ := c.Connect(0).JetStream()
		publish := func(n int) {
			for i := range n {
				check(js.Publish(fmt.Sprint("s.", i%50), make([]byte, size)))
				time.Sleep(20 * time.Millisecond) // give the Raft log time to be trimmed, which happens on a timer
			}
		}
		equal := func() bool {
			a, b := c.Nodes[0].Engine.AllReplicated()[0], c.Nodes[2].Engine.AllReplicated()[0]
			if s := b.Stream(); s == nil || s.State().Last != a.Stream().State().Last {
				return false
			}
			_, want, _ := a.Digest()
			_, got, err := b.Digest()
			return err == nil && got == want
		}
		received := func() int64 { return network.Bytes("n0", "n2") + network.Bytes("n1", "n2") }
		check(js.AddStream(&nats.StreamConfig{Name: "S", Subjects: []string{"s.*"}, Replicas: 3, MaxMsgs: had, AllowRollup: true}))
		publish(had)
		c.Await("the replicas are equal", equal)
		c.Stop(2)
		time.Sleep(time.Second)
		check(nil, js.DeleteMsg("S", 100))
		check(nil, js.SecureDeleteMsg("S", 101))
		check(nil, js.PurgeStream("S", &nats.StreamPurgeRequest{Subject: "s.7"}))
		check(js.PublishMsg(&nats.Msg{Subject: "s.9", Header: nats.Header{nats.MsgRollup: {nats.MsgRollupSubject}}}))
		check(js.AddConsumer("S", &nats.ConsumerConfig{Durable: "C", AckPolicy: nats.AckExplicitPolicy}))
		publish(missed)
		time.Sleep(2 * time.Second)

		before := received()
		disk.free.Store(had * size)
		c.Restart(2)
		time.Sleep(10 * time.Second)
		if equal() || warnings.n.Load() != 1 || c.Nodes[2].Engine.Full() {
			t.Fatalf("without room: caught up %t, %d warnings, full %t", equal(), warnings.n.Load(), c.Nodes[2].Engine.Full())
		}
		installs.n.Store(0)
		disk.free.Store(64 << 20)
		c.Await("the node has caught up", func() bool { return installs.n.Load() > 0 && equal() })
		got := received() - before
		if t.Logf("received %d bytes, missed %d of %d", got, missed*size, had*size); got > missed*size*3/2 {
			t.Error("that is too much")
		}
	})
}
