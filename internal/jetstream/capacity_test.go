package jetstream

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/filestore"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// With limited address space, the server refuses messages, as it does on a full disk, before the
// files get too large to be mapped into memory. A restart finds all messages, and a purge makes
// room.
func TestCapacity(t *testing.T) {
	t.Parallel()
	const capacity, size = 24 << 20, 64 << 10
	ctx := context.Background()
	small := func(o *Options) {
		o.capacity, o.TableBudget = capacity, 1<<20
		o.openStore = func(dir string, o msgstore.Options) (filestore.Backing, error) {
			o.MaxMap = 2 * capacity
			return msgstore.Open(dir, o)
		}
	}
	dir := t.TempDir()
	n := startNode(t, dir, small)
	_, js := n.connect()
	for i := range 2 {
		createStream(t, js, jetstream.StreamConfig{Name: fmt.Sprint("S", i), Subjects: []string{fmt.Sprint("s.", i)}})
	}
	testwait.Until(t, "there is a ballast", func() bool { return n.e.space.Ballast() > 0 })
	stored := [2]uint64{}
	refusal := (*jetstream.APIError)(nil)
	for i := 0; refusal == nil; i++ {
		if i > 4*capacity/size {
			t.Fatalf("%d messages of %d bytes are taken", i, size)
		}
		switch _, err := js.Publish(ctx, fmt.Sprint("s.", i%2), make([]byte, size)); {
		case err == nil:
			stored[i%2]++
		case !errors.As(err, &refusal):
			t.Fatal(err)
		}
	}
	if refusal.ErrorCode != 10023 {
		t.Fatalf("refused with %v", refusal)
	}
	testwait.Until(t, "the store says that it is full", func() bool { return n.e.Space().Full })
	if n.e.space.Ballast() == 0 {
		t.Error("the ballast file was removed")
	}
	n.stop()

	n = startNode(t, dir, small)
	_, js = n.connect()
	for i, want := range stored {
		if got := must(must(js.Stream(ctx, fmt.Sprint("S", i))).Info(ctx)).State.Msgs; got != want {
			t.Errorf("stream %d has %d messages, want %d", i, got, want)
		}
	}
	if err := must(js.Stream(ctx, "S0")).Purge(ctx); err != nil {
		t.Fatal(err)
	}
	for begun := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		_, err := js.Publish(ctx, "s.1", make([]byte, size))
		if err == nil {
			break
		}
		if time.Since(begun) > testwait.Patience {
			t.Fatalf("after a purge: %v", err)
		}
	}
}

// A stream whose file cannot be mapped does not block the others, and its file is not treated as
// damaged. It comes online when there is address space.
func TestStreamWithoutAddresses(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	for i := range 2 {
		createStream(t, js, jetstream.StreamConfig{Name: fmt.Sprint("S", i), Subjects: []string{fmt.Sprint("s.", i)}})
		must(js.Publish(ctx, fmt.Sprint("s.", i), []byte("kept")))
	}
	s, _ := n.e.Stream("S0")
	long := n.e.dir.Stream(s.replica.Group)
	n.stop()

	room := make(chan struct{})
	n = startNode(t, dir, func(o *Options) {
		o.openStore = func(dir string, o msgstore.Options) (filestore.Backing, error) {
			select {
			case <-room:
			default:
				if dir == long {
					return nil, fmt.Errorf("open %s: %w", dir, storage.ErrNoAddressSpace)
				}
			}
			return msgstore.Open(dir, o)
		}
	})
	_, js = n.connect()
	must(js.Publish(ctx, "s.1", []byte("more")))
	var refusal *jetstream.APIError
	if _, err := js.Publish(ctx, "s.0", nil); !errors.As(err, &refusal) || refusal.ErrorCode != 10023 {
		t.Fatalf("the stream that cannot be opened: %v", err)
	}
	close(room)
	n.e.space.Again()
	for begun := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		st, err := js.Stream(ctx, "S0")
		if err == nil {
			if got := must(st.Info(ctx)).State.Msgs; got != 1 || n.e.repairs.Repairs.Load() != 0 {
				t.Fatalf("it has %d messages, after %d repairs", got, n.e.repairs.Repairs.Load())
			}
			break
		}
		if time.Since(begun) > testwait.Patience {
			t.Fatal(err)
		}
	}
}
