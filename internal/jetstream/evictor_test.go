package jetstream

import (
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/storage/msgstore"
)

// descriptors simulates a system with a limited number of file descriptors.
type descriptors struct {
	limit                 int64
	open, opened, refused atomic.Int64
}

type countedStore struct {
	*msgstore.Store
	of *descriptors
}

func (s countedStore) Close() error {
	defer s.of.open.Add(-1)
	return s.Store.Close()
}

// Checkpoint uses a second descriptor while it runs, as a real checkpoint does to write the
// separate file that records its progress (the high-water mark).
func (s countedStore) Checkpoint() error {
	if _, err := s.of.take(); err != nil {
		return err
	}
	defer s.of.Close()
	for range 100 { // as on a slow disk, parallel checkpoints overlap
		runtime.Gosched()
	}
	return s.Store.Checkpoint()
}

// take uses up one simulated descriptor, and Close gives one back.
func (d *descriptors) take() (io.Closer, error) {
	if d.open.Add(1) > d.limit {
		d.open.Add(-1)
		d.refused.Add(1)
		return nil, &fs.PathError{Op: "open", Path: "file", Err: syscall.EMFILE}
	}
	return d, nil
}

func (d *descriptors) Close() error {
	d.open.Add(-1)
	return nil
}

func (d *descriptors) openStore(dir string, o msgstore.Options) (filestore.Backing, error) {
	if _, err := d.take(); err != nil {
		return nil, err
	}
	s, err := msgstore.Open(dir, o)
	if err != nil {
		d.open.Add(-1)
		return nil, err
	}
	d.opened.Add(1)
	return countedStore{s, d}, nil
}

// createNumbered creates the streams S0, S1 and so on. Each has a consumer with a filter.
func createNumbered(t *testing.T, js jetstream.JetStream, streams int) {
	for i := range streams {
		name := fmt.Sprint("S", i)
		createStream(t, js, jetstream.StreamConfig{Name: name})
		must(js.CreateConsumer(testContext(t), name, jetstream.ConsumerConfig{Durable: "C", FilterSubject: name}))
	}
}

// publishToAll sends one message to each stream in one burst.
func publishToAll(t *testing.T, js jetstream.JetStream, streams int) {
	t.Helper()
	var acks []jetstream.PubAckFuture
	for i := range streams {
		acks = append(acks, must(js.PublishAsync(fmt.Sprint("S", i), nil)))
	}
	for _, ack := range acks {
		select {
		case <-ack.Ok():
		case err := <-ack.Err():
			t.Fatalf("%s: %v", ack.Msg().Subject, err)
		case <-time.After(testwait.Patience):
			t.Fatalf("%s: no answer", ack.Msg().Subject)
		}
	}
}

// With more streams than files that may be open, the limit on open files holds during bursts of
// publishes, during replay, when consumers start, and during a clean stop.
func TestMoreStreamsThanFiles(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const streams = 30
		dir, system := t.TempDir(), &descriptors{limit: 16}
		limited := func(o *Options) { o.MaxOpenStores, o.openStore = 8, system.openStore }
		n := startInProcess(t, dir) // this first start can keep all files open, so it need not checkpoint the publishes below, and the next start has to replay records into every stream
		_, js := n.connect()
		createNumbered(t, js, streams)
		if err := n.e.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		for round, end := range []func(*node){(*node).crash, (*node).crash, (*node).stop} {
			begun := time.Now()
			publishToAll(t, js, streams)
			end(n)
			n = startInProcess(t, dir, limited)
			_, js = n.connect()
			for i := range streams {
				c := must(js.Consumer(testContext(t), fmt.Sprint("S", i), "C"))
				if got := c.CachedInfo().NumPending; got != uint64(round+1) {
					t.Fatalf("round %d: stream %d has %d messages pending", round, i, got)
				}
			}
			if took := time.Since(begun); took >= time.Second || system.refused.Load() > 0 {
				t.Fatalf("round %d took %v, and the system refused %d files", round, took, system.refused.Load())
			}
		}
	})
}

// The system has fewer file descriptors than the engine's limit on open files assumes, and every
// open file needs a checkpoint before it can close. Publishers are neither refused nor held up for
// long.
func TestLastDescriptor(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const streams = 30
		system := &descriptors{limit: 8}
		n := startInProcess(t, t.TempDir(), func(o *Options) { o.openStore, o.openSpare = system.openStore, system.take })
		_, js := n.connect(withSendBuffer(n))
		begun := time.Now()
		createNumbered(t, js, streams)
		for range 3 {
			publishToAll(t, js, streams)
		}
		if took := time.Since(begun); took >= time.Second || system.refused.Load() == 0 {
			t.Errorf("it took %v, and the system refused %d descriptors", took, system.refused.Load())
		}
	})
}

// A burst of publishes goes to more streams than may have their files open at once. The
// acknowledgements are sent progressively, and not only after the last file has opened.
func TestAnswersBetweenOpenings(t *testing.T) {
	var slow atomic.Pointer[string] // the directory of the stream whose file is blocked from opening until a response has arrived
	answered := make(chan struct{})
	n := startNode(t, t.TempDir(), func(o *Options) {
		o.openStore = func(dir string, so msgstore.Options) (filestore.Backing, error) {
			if name := slow.Load(); name != nil && *name == filepath.Base(dir) {
				<-answered
			}
			return msgstore.Open(dir, so)
		}
	})
	defer close(answered)
	nc, js := n.connect()
	createNumbered(t, js, 2)
	last := must2(n.e.Stream("S1"))
	testwait.Until(t, "the last stream's file is closed", func() bool {
		return must(n.e.maintenance.checkpointAndClose(last)) || !last.replica.File().IsOpen()
	})
	slow.Store(new(catalog.GroupDir(last.replica.Group)))
	acks := must(nc.SubscribeSync("acks"))
	for _, subject := range []string{"S0", "S1"} { // the client usually sends both publishes in one write, so that they share a commit
		if err := nc.PublishRequest(subject, "acks", nil); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := acks.NextMsg(testwait.Patience); err != nil {
		t.Fatalf("the first answer waits for the next file: %v", err)
	}
}

// Busy streams borrow the file descriptors that are reserved for clients but unused, and give them
// back when clients connect.
func TestBorrowedFiles(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const streams, own = 20, 4
		var spare atomic.Int64
		spare.Store(2 * streams)
		system := &descriptors{limit: 2 * streams}
		n := startInProcess(t, t.TempDir(), func(o *Options) {
			o.MaxOpenStores, o.openStore, o.SpareFiles = own, system.openStore, func() int { return int(spare.Load()) }
		})
		_, js := n.connect()
		createNumbered(t, js, streams)
		for range 3 {
			publishToAll(t, js, streams)
		}
		if got := system.opened.Load(); got != streams {
			t.Errorf("%d streams opened files %d times", streams, got)
		}
		spare.Store(0)
		n.e.AwaitDescriptor()
		if got := n.e.files.Open(); got >= own+own/2 {
			t.Errorf("a client was accepted with %d files open", got)
		}
	})
}

// If one stream's file cannot be opened at the start, only that stream has to wait.
func TestStartWithoutOneFile(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.EMFILE, syscall.ENOMEM, syscall.ENOSPC} {
		t.Run(errno.Error(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				ctx, dir := testContext(t), t.TempDir()
				n := startInProcess(t, dir)
				_, js := n.connect()
				createNumbered(t, js, 2)
				if err := n.e.Checkpoint(); err != nil {
					t.Fatal(err)
				}
				publishToAll(t, js, 2)
				stuck := catalog.GroupDir(must2(n.e.Stream("S0")).replica.Group)
				n.crash()

				var fixed atomic.Bool
				n = startInProcess(t, dir, func(o *Options) {
					o.openStore = func(dir string, so msgstore.Options) (filestore.Backing, error) {
						if filepath.Base(dir) == stuck && !fixed.Load() {
							return nil, &fs.PathError{Op: "open", Path: dir, Err: errno}
						}
						return msgstore.Open(dir, so)
					}
				})
				_, js = n.connect()
				if ack := must(js.Publish(ctx, "S1", nil)); ack.Sequence != 2 {
					t.Errorf("the other stream is at %d, want 2", ack.Sequence)
				}
				if _, err := js.Publish(ctx, "S0", nil); err == nil {
					t.Error("the stream without a file took a message")
				}
				fixed.Store(true)
				n.e.space.Again()
				testwait.Until(t, "the stream serves", func() bool { _, ok := n.e.Stream("S0"); return ok })
				if ack := must(js.Publish(testContext(t), "S0", nil)); ack.Sequence != 2 {
					t.Errorf("the stream is at %d, want 2: the refused message must not be stored", ack.Sequence)
				}
			})
		})
	}
}
