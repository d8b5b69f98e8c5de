package ingest

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net"
	"sync"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/lifecycle"
	"petiole/sync/frame"
)

// server is the leader's end of a connection over which another node relays exports. Only the
// goroutine that reads the connection uses the field exports.
type server struct {
	targets *Targets
	wire    *wire
	exports map[uint32]*served
	workers sync.WaitGroup
}

// served is the leader's state for one export that another node relays. Each has its own goroutine,
// which passes the export's batches to the stream.
type served struct {
	id   uint32
	ctx  context.Context
	end  context.CancelCauseFunc
	wake lifecycle.Signal

	mu    sync.Mutex
	queue []*buffer // encoded commands
}

// Serve stores the exports that another node relays. It returns when the connection has ended.
func (ts *Targets) Serve(node string, conn net.Conn) {
	v := &server{targets: ts, wire: newWire(ts.ctx), exports: map[uint32]*served{}}
	err := v.wire.run(conn, v.handle)
	v.workers.Wait()
	ts.log.Debug("the connection for exports from another node has ended", "node", node, "error", err)
}

func (v *server) handle(t frame.Type, content []byte) error {
	switch {
	case t == frame.TypeRequest:
		return v.open(content)
	case t == frame.TypeBatch && len(content) > 4:
		if x := v.exports[binary.BigEndian.Uint32(content)]; x != nil && x.ctx.Err() == nil {
			encoded := copyToBuffer(content[4:])
			x.mu.Lock()
			x.queue = append(x.queue, encoded)
			x.mu.Unlock()
			x.wake.Wake()
		}
		return nil
	case t == frame.TypeError:
		fe, err := frame.DecodeError(content)
		if err == nil && v.exports[fe.Offer] != nil {
			v.exports[fe.Offer].end(fe)
			delete(v.exports, fe.Offer)
		}
		return err
	}
	return fmt.Errorf("%v from a relaying node: %w", t, frame.ErrMalformed)
}

func (v *server) open(content []byte) error {
	q, err := frame.DecodeRequest(content)
	if err != nil {
		return err
	}
	req := &request{}
	if q.Topic != relayVersion || json.Unmarshal(q.Data, req) != nil || v.exports[q.ID] != nil {
		v.wire.send((&frame.Error{Code: frame.CodeVersion, Offer: q.ID, Text: "the stream's leader does not understand this node: update all nodes of the hub"}).Append)
		return nil
	}
	x := &served{id: q.ID, wake: lifecycle.NewSignal()}
	x.ctx, x.end = context.WithCancelCause(v.wire.ctx)
	v.exports[q.ID] = x
	v.workers.Go(func() {
		x.end(v.store(x, req))
		if v.wire.ctx.Err() == nil {
			fe := *failure(req.label(), context.Cause(x.ctx))
			fe.Offer = x.id
			v.wire.send(fe.Append)
		}
	})
	return nil
}

// store opens a relayed export and stores its batches until the export ends. It returns the reason
// why it ended.
func (v *server) store(x *served, req *request) error {
	t, err := v.targets.openLed(x.ctx, req)
	if err != nil {
		return err
	}
	v.wire.send((&frame.Accept{Offer: x.id, Position: t.pos, Known: t.known}).Append)
	done := func(pos frame.Position, err error) {
		if err != nil {
			x.end(err)
		} else if x.ctx.Err() == nil {
			v.wire.send(func(b []byte) []byte { return frame.AppendPosition(b, x.id, &pos) })
		}
	}
	for {
		select {
		case <-t.ctx.Done():
			return context.Cause(t.ctx)
		case <-x.wake:
		}
		x.mu.Lock()
		queue := x.queue
		x.queue = nil
		x.mu.Unlock()
		for i, encoded := range queue {
			queue[i] = nil
			if err := t.writeEncoded(encoded, done); err != nil {
				return err
			}
		}
	}
}

// writeEncoded stores a relayed command, and releases its buffer.
func (t *target) writeEncoded(encoded *buffer, done func(frame.Position, error)) error {
	defer encoded.release()
	in := command.NewIngest()
	defer in.Release()
	if err := in.Decode(encoded.b); err != nil {
		return err
	}
	return t.write(in, done)
}
