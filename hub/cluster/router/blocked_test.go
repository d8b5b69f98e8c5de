package router_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/nodetest"
	"petiole/storage/vfs"
)

// hangingDisk blocks all syncs once a context is stored in its field hung, until that context ends.
type hangingDisk struct {
	vfs.FS
	hung atomic.Pointer[context.Context]
}

type hangingFile struct {
	vfs.File
	disk *hangingDisk
}

func (d *hangingDisk) Open(name string, create bool) (vfs.File, error) {
	f, err := d.FS.Open(name, create)
	if err != nil {
		return nil, err
	}
	return hangingFile{f, d}, nil
}

func (f hangingFile) Datasync() error {
	if hung := f.disk.hung.Load(); hung != nil {
		<-(*hung).Done()
	}
	return f.File.Datasync()
}

func TestHungDisk_DelaysOnlyItsStreams(t *testing.T) {
	disk := &hangingDisk{FS: vfs.OS}
	first := func(i int, c *nodetest.Config) {
		if i == 0 {
			c.Engine.FS = disk
		}
	}
	twoClusters(t, nodetest.Options{Configure: first}, func(t *testing.T, a, b *rig) {
		home := b.js(0)
		expect(t, home, "STREAM.CREATE.F", `{"name":"F","placement":{"preferred":"b0"}}`, 0)
		expect(t, home, "STREAM.CREATE.M", `{"name":"M","storage":"memory","placement":{"preferred":"b0"}}`, 0)
		must(home.Conn().Subscribe("echo", func(m *nats.Msg) { _ = m.Respond(nil) }))
		publish(home, "F", 1)
		for way, nc := range map[string]*nats.Conn{"route": b.Connect(1), "gateway": a.Connect(0)} {
			time.Sleep(100 * delay)
			hung, release := context.WithCancel(t.Context())
			disk.hung.Store(&hung)
			ack := must(nc.SubscribeSync(nats.NewInbox()))
			check(nc.PublishRequest("F", ack.Subject, nil))
			time.Sleep(100 * delay)
			for _, subject := range []string{"echo", "M", "$JS.API.STREAM.INFO.M"} {
				_, err := nc.Request(subject, nil, 100*delay)
				equal(t, way+" to "+subject, err, nil)
			}
			_, err := ack.NextMsg(delay)
			equal(t, "acknowledgement before the sync", err, nats.ErrTimeout)
			release()
			must(ack.NextMsg(timeout))
		}
	})
}
