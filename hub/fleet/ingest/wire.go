package ingest

import (
	"bufio"
	"bytes"
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"petiole/internal/jetstream/lifecycle"
	"petiole/sync/frame"
)

// A node relays all its exports to another node over one connection, in the link's frames.
//
//	to the leader    Ask       opens export ID: About is relayVersion, Data a request
//	                 Batch     the ID in four bytes, and a command.Ingest
//	                 Error     closes the export
//	from the leader  Accept    the export's position
//	                 Position  one for each batch, in order
//	                 Error     refuses or ends the export, and fails all batches in flight
//
// The sender's budgets bound the unacknowledged bytes. So the leader can always read, and an export
// that waits for space does not block the others.
const relayVersion = "export/1"

const (
	// maxRelayed is the maximum size in bytes of a command that is relayed between nodes. It is
	// large enough for the largest message, and for a full batch with uncompressed subjects.
	maxRelayed = 1 << 30
	// stallTimeout is how long the other node may take to accept a connection, or to read
	// writeChunk bytes.
	stallTimeout = 10 * time.Second
	writeChunk   = 1 << 20
)

// wire is one end of a connection that relays exports between two nodes.
type wire struct {
	ctx    context.Context // ends with the connection
	cancel context.CancelFunc
	wake   lifecycle.Signal

	mu    sync.Mutex
	queue []*buffer
}

func newWire(ctx context.Context) *wire {
	w := &wire{wake: lifecycle.NewSignal()}
	w.ctx, w.cancel = context.WithCancel(ctx)
	return w
}

// send queues the frames that fn appends. It does not block.
func (w *wire) send(fn func([]byte) []byte) {
	w.mu.Lock()
	if n := len(w.queue); n == 0 || len(w.queue[n-1].b) >= minPooled {
		w.queue = append(w.queue, newBuffer())
	}
	last := w.queue[len(w.queue)-1]
	last.b = fn(last.b)
	w.mu.Unlock()
	w.wake.Wake()
}

// run writes the queued frames and passes incoming frames to handle, until the connection ends.
// handle may retain a frame's content, except that of a batch.
func (w *wire) run(conn net.Conn, handle func(frame.Type, []byte) error) error {
	context.AfterFunc(w.ctx, func() { conn.Close() })
	var writer sync.WaitGroup
	defer writer.Wait()
	defer w.cancel()
	writer.Go(func() { w.flush(conn) })
	r := frame.NewReader(bufio.NewReader(conn), maxRelayed)
	var spare []byte
	for {
		t, content, err := r.Next(spare)
		if cap(content) <= maxPooled {
			spare = content
		}
		if t != frame.TypeBatch {
			content = bytes.Clone(content)
		}
		if err == nil {
			err = handle(t, content)
		}
		if err != nil {
			return err
		}
	}
}

func (w *wire) flush(conn net.Conn) {
	defer w.cancel()
	var out []*buffer
	for {
		select {
		case <-w.ctx.Done():
			return
		case <-w.wake:
		}
		w.mu.Lock()
		out, w.queue = w.queue, out[:0]
		w.mu.Unlock()
		for i, buf := range out {
			for chunk := range slices.Chunk(buf.b, writeChunk) {
				conn.SetWriteDeadline(time.Now().Add(stallTimeout))
				if _, err := conn.Write(chunk); err != nil {
					return
				}
			}
			out[i] = nil
			buf.release()
		}
	}
}
