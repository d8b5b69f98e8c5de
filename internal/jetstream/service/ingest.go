package service

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/space"
	"petiole/storage"
)

var ingestPool = sync.Pool{New: func() any { return new([]byte) }}

// Ingest proposes a batch from an edge. done is called when the batch is durable or refused. Ingest
// also works after the service has closed: the record then goes to the offline or rebuilt stream.
func (in *Intake) Ingest(b *command.Ingest, done func(command.Position, error)) {
	edge := b.Edge
	size := storedSize(b)
	ahead := in.acc.Arriving.Add(size) - size
	applied := sync.OnceFunc(func() { in.acc.Arriving.Add(-size) })
	answer := done
	done = func(pos command.Position, err error) {
		applied()
		answer(pos, err)
	}
	finish := func(r proposal.Result) {
		applied()
		in.logLeftOut("edge", edge, r.LeftOut)
		var pos command.Position
		if r.Position != nil {
			pos = *r.Position
		}
		err := r.Err
		if r.Rejected != nil {
			err = r.Rejected
		} else if r.Unknown != nil {
			err = r.Unknown
		}
		if r.Replica == nil {
			done(pos, err)
			return
		}
		r.Replica.Durable.After(func() { done(pos, err) })
	}
	in.awaitRepublished()
	if refused := in.checkIngestSpace(int(ahead)); refused != nil {
		done(command.Position{}, refused)
		return
	}
	if refused := in.admit(); refused != nil {
		done(command.Position{}, refused)
		return
	}
	in.ages.logClocks(in.env.Clock.Now(), true) // record the current time first, because the messages age from their arrival at the hub
	buf := ingestPool.Get().(*[]byte)
	defer ingestPool.Put(buf)
	*buf = b.AppendTo((*buf)[:0])
	if in.r.Memory {
		r, err := in.propose(slices.Clone(*buf))
		if err != nil {
			done(command.Position{}, err)
			return
		}
		finish(r)
		return
	}
	if err := in.order.Propose(in.r.Group, &proposal.Call{Done: finish}, *buf); space.IsFull(err) {
		done(command.Position{}, fmt.Errorf("%w: %w", api.ErrInsufficientResources, err))
	} else if err != nil {
		done(command.Position{}, fmt.Errorf("stream %q: %w", in.r.ID.Name, err))
	}
}

// edgesReserve is the size up to which a hub's list of edges, or its completeness logs, pass the storage limits. They are
// the only record of silent edges and their losses, so a full hub must not stop writing them.
const edgesReserve = 64 << 20

// storedSize returns about how many bytes a batch adds to its stream.
func storedSize(b *command.Ingest) (size int64) {
	each := int64((&storage.Message{}).Size()) + int64(b.Annotation.Growth())
	for i := range b.Msgs {
		m := &b.Msgs[i]
		size += each + int64(len(m.Subject)+len(m.Header)+len(m.Data))
	}
	return size
}

// checkIngestSpace is checkSpace for a batch that follows ahead bytes of others, which the stream does not count yet.
// Its own size is left out, or a small limit would refuse it for ever. The list of edges gets batches only from the hub itself.
func (in *Intake) checkIngestSpace(ahead int) *api.Error {
	if api.IsFleetStream(in.r.ID.Name) && !in.r.CountsAsMemory && in.bytes() < edgesReserve {
		return in.checkDisk(0)
	}
	return in.checkSpace(ahead)
}

// bytes returns the size of the stream's messages.
func (in *Intake) bytes() uint64 {
	in.r.Lock()
	defer in.r.Unlock()
	return in.r.Store.State().Bytes
}

// leftOutEvery is the minimum interval between logLeftOut's warnings for one stream.
const leftOutEvery = time.Minute

// logLeftOut counts n messages from another server or stream that this stream's settings rejected,
// and logs a warning about them. sender is "edge" or "origin".
func (in *Intake) logLeftOut(sender, name string, n uint64) {
	if n == 0 {
		return
	}
	in.leftOut.Add(n)
	now, before := in.env.Clock.Now().UnixNano(), in.leftOutAt.Load()
	if before != 0 && now-before < int64(leftOutEvery) || !in.leftOutAt.CompareAndSwap(before, now) {
		return
	}
	in.env.Life.Go(func() { // log on another goroutine, because a slow logger must not delay Apply
		in.env.Log.Warn("the stream's settings reject messages from an "+sender+"; see max_msg_size, discard_new_per_subject and retention",
			"stream", in.r.ID.String(), sender, name, "messages", in.leftOut.Swap(0))
	})
}
