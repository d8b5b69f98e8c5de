package ingest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
	"petiole/storage/replication"
	"petiole/sync/frame"
)

// A nearly full stream with the discard policy "new" stores the part of a batch that fits, and the
// rest when there is space. In that state batches are not pipelined: each waits for the previous
// one, and the edge's later data waits in the connection.

// DefaultPatience is how long a batch waits for space in a full stream before the edge gets an
// error.
const DefaultPatience = 5 * time.Second

// accountLoad is what this node's exports are writing to an account's streams.
type accountLoad struct {
	bytes     atomic.Int64  // in flight
	pipelined atomic.Int64  // the part of bytes that is pipelined
	turn      chan struct{} // a lock; near the account's limit, only its holder proposes a batch
}

// accountHasRoom reports whether the account has space for all batches in flight. Each node of a
// cluster sees only its own, so it may use only its share of the space.
func (t *target) accountHasRoom() bool {
	n := t.account.bytes.Load()
	if c := t.targets.o.Cluster; c != nil {
		n *= int64(max(c.Nodes(), 1))
	}
	return t.stream.Room(n)
}

// hasRoom reports whether the stream, its account and the server have space for all batches in flight.
func (t *target) hasRoom() bool {
	if !t.accountHasRoom() || !t.stream.ServerRoom(t.targets.total.used()) {
		return false
	}
	cfg := t.stream.Config()
	if cfg.Discard != api.DiscardNew {
		return true
	}
	st := t.stream.State()
	return (cfg.MaxMsgs <= 0 || st.Msgs+uint64(t.targets.msgs.Load()) <= uint64(cfg.MaxMsgs)) &&
		(cfg.MaxBytes <= 0 || st.Bytes+uint64(t.targets.total.used()) <= uint64(cfg.MaxBytes))
}

// writeInParts stores a batch of size bytes in parts, as space becomes free.
func (t *target) writeInParts(ctx context.Context, in *command.Ingest, size int64, done func(frame.Position, error)) error {
	release, err := t.takeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	if len(in.Msgs) > 0 && !t.accountTakes(size) {
		t.remember(shortage{account: size, seq: in.Msgs[0].Seq})
		done(frame.Position{}, t.failure(t.refusedRoom()))
		return nil
	}
	for {
		if now, ok := t.targets.o.Engine.StreamOf(t.stream.Account(), t.stream.Name()); ok && now != t.stream {
			// A repair has replaced the stream, so t.stream no longer shows its free space. End the
			// export, so that the edge opens it again.
			done(frame.Position{}, &frame.Error{
				Code: frame.CodeOrder, Text: fmt.Sprintf("stream %q of the hub has been repaired; the export goes on", t.req.label()),
			})
			return nil
		}
		pos, err := t.put(ctx, t.part(in))
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil && pos.Through >= in.Through:
			done(position(pos), nil)
			return nil
		case err != nil && (!errors.Is(err, stream.ErrFull) || len(in.Msgs) == 0): // fail unless waiting for space can help; a batch without messages needs no space, although a sealed stream refuses it as full
			done(position(pos), t.refusedBatch(err))
			return nil
		}
		if pos.Incarnation == in.Incarnation && pos.Through >= in.First {
			cut(in, &pos)
		}
		if err == nil {
			continue
		}
		release() // other streams must not wait for this one's reader
		need := stream.NeedOf(in, 0)
		if err := t.await(ctx, need); errors.Is(err, stream.ErrFull) {
			short := shortage{need: need, seq: in.Msgs[0].Seq}
			t.remember(short)
			done(position(pos), t.failure(t.refusedFull(&short)))
			return nil
		} else if err != nil {
			return err
		}
	}
}

// takeTurn makes the exports of a nearly full account write one after the other, so that each sees what
// the previous one has stored. release may be called more than once.
func (t *target) takeTurn(ctx context.Context) (release func(), _ error) {
	if t.accountHasRoom() {
		return func() {}, nil
	}
	select {
	case t.account.turn <- struct{}{}:
		return sync.OnceFunc(func() { <-t.account.turn }), nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// accountTakes reports whether the account has space for size bytes after the pipelined batches.
func (t *target) accountTakes(size int64) bool {
	fits := func() bool { return t.stream.Room(size + t.account.pipelined.Load()) }
	return fits() || t.stream.Commit() == nil && fits() // a batch counts twice from its application until its sync
}

// put proposes a command and waits for its outcome, or until ctx ends. It forces a sync once the
// command is applied, because the next command waits for this one.
func (t *target) put(ctx context.Context, in *command.Ingest) (command.Position, error) {
	type outcome struct {
		pos command.Position
		err error
	}
	ch := make(chan outcome, 1)
	applied, cancel := t.applied()
	defer cancel()
	t.propose(in, func(p command.Position, err error) { ch <- outcome{p, err} })
	for {
		select {
		case o := <-ch:
			return o.pos, o.err
		case <-applied:
			if err := t.stream.Sync(); err != nil {
				return command.Position{}, err
			}
		case <-ctx.Done():
			return command.Position{}, context.Cause(ctx)
		}
	}
}

// applied returns a channel that receives a signal whenever the stream changes, until cancel is
// called.
func (t *target) applied() (changed <-chan struct{}, cancel func()) {
	ch := make(chan struct{}, 1)
	return ch, t.stream.WatchApplied(func() {
		select {
		case ch <- struct{}{}:
		default:
		}
	})
}

// part returns the leading messages of a batch that seem to fit into the stream, and at least one
// message. If new messages can replace old ones or cause their removal, the free space cannot be
// predicted, so part returns the whole batch.
func (t *target) part(in *command.Ingest) *command.Ingest {
	cfg, st := t.stream.Config(), t.stream.State()
	if cfg.MaxMsgsPer > 0 || cfg.Retention == api.InterestPolicy {
		return in
	}
	n, bytes := 0, st.Bytes
	for n < len(in.Msgs) {
		bytes += stream.NeedOf(in, n).Size
		if n > 0 && (cfg.MaxMsgs > 0 && st.Msgs+uint64(n) >= uint64(cfg.MaxMsgs) || cfg.MaxBytes > 0 && bytes > uint64(cfg.MaxBytes)) {
			break
		}
		n++
	}
	if n == len(in.Msgs) {
		return in
	}
	part := *in
	part.Msgs = in.Msgs[:n]
	part.Through = in.Msgs[n-1].Seq
	part.Gaps = in.Gaps[:gapsThrough(in, part.Through)]
	part.Chain = in.ChainAt(part.Through)
	return &part
}

// cut removes from a batch the messages and gaps that the stream has already stored, according to
// the position pos.
func cut(in *command.Ingest, pos *command.Position) {
	in.First, in.PrevChain = pos.Through+1, pos.Chain
	n := 0
	for n < len(in.Msgs) && in.Msgs[n].Seq <= pos.Through {
		n++
	}
	in.Gaps = slices.Delete(in.Gaps, 0, gapsThrough(in, pos.Through))
	in.Msgs = slices.Delete(in.Msgs, 0, n)
}

// gapsThrough returns how many of a batch's gaps (ranges of missing sequences) end at or before the
// given sequence.
func gapsThrough(in *command.Ingest, through uint64) (n int) {
	for n < len(in.Gaps) && in.Gaps[n].Last <= through {
		n++
	}
	return n
}

// await waits until the stream has space for a message, or returns [stream.ErrFull] after
// Options.Patience. Only one export of each edge may wait, because a waiting export's data uses up
// the connection's flow-control window.
func (t *target) await(ctx context.Context, need stream.Need) error {
	s := t.targets
	edge := [2]string{t.req.Account, t.req.Edge}
	if _, another := s.waiting.LoadOrStore(edge, t); another {
		return stream.ErrFull
	}
	defer s.waiting.Delete(edge)
	changed, cancel := t.applied()
	defer cancel()
	patience := time.NewTimer(s.o.Patience)
	defer patience.Stop()
	for !t.stream.Fits(need) {
		select {
		case <-changed:
		case <-patience.C:
			return stream.ErrFull
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// shortage describes the space that an export needed and did not get. If seq is 0, the stream took no
// batch of any size.
type shortage struct {
	need    stream.Need // the space needed in the stream
	account int64       // the bytes needed within the account's limits; 0 if it is the stream's own limit that leaves no space
	seq     uint64      // the edge's first message that was refused
	at      time.Time
	offered command.IncarnationEnd // the position that the edge got in the response to its offer
}

// shortageTTL is how long a message that did not fit refuses an export. The edge then sends its next
// message again, because the hub cannot see whether the refused one was deleted from the middle of the stream.
const shortageTTL = 5 * time.Minute

func (t *target) remember(short shortage) {
	short.at, short.offered = time.Now(), t.offered()
	t.targets.stuck.Store(t.req.exportKey, short)
}

// offered returns the position in the response to the edge's offer.
func (t *target) offered() command.IncarnationEnd {
	return command.IncarnationEnd{Incarnation: t.pos.Incarnation, Through: t.pos.Through}
}

// lacksRoom reports whether err comes from a limit of the account or the server, or from a full disk.
func lacksRoom(err error) bool {
	return errors.Is(err, api.ErrAccountResourcesExceeded) || errors.Is(err, api.ErrInsufficientResources) || errors.Is(err, replication.ErrNoRoom)
}

// refusedBatch is failure for the outcome of a batch. It remembers a lack of room.
func (t *target) refusedBatch(err error) *frame.Error {
	if lacksRoom(err) {
		t.remember(shortage{})
	}
	return t.failure(err)
}

// refusedRoom returns the error for an export whose account has no storage left for the stream.
func (t *target) refusedRoom() error {
	if !t.targets.o.Engine.Serves(t.stream.Account()) {
		return api.ErrNotEnabledForAccount
	}
	return api.ErrAccountResourcesExceeded
}

// refusedFull returns the error for a message that the stream's own limits leave no space for.
func (t *target) refusedFull(short *shortage) error {
	if limit := t.stream.SharedConfig().MaxBytes; limit > 0 && short.need.Size > uint64(limit) {
		return &frame.Error{Code: frame.CodeStorage, Text: fmt.Sprintf(
			"stream %q of the hub is full with message %d alone, which needs %d bytes: raise its max_bytes, or delete that message at the edge", t.req.label(), short.seq, short.need.Size)}
	}
	return stream.ErrFull
}

// stillFull returns an error if the hub had no space for this export earlier and still has none. The
// edge then learns that when it opens the export, without having to send a batch.
func (t *target) stillFull() error {
	found, ok := t.targets.stuck.Load(t.req.exportKey)
	if !ok {
		return nil
	}
	short := found.(shortage)
	err := t.lasts(&short)
	if err == nil {
		t.targets.stuck.Delete(t.req.exportKey)
		return nil
	}
	fe := *t.failure(err)
	if lacksRoom(err) { // offers cost budget too
		fe.RetryAfter = uint32(min(max(time.Since(short.at)/time.Second/8, fullRetry), maxFullRetry))
	}
	return &fe
}

// lasts returns the error for an offer, or nil if the edge should send again.
func (t *target) lasts(short *shortage) error {
	switch {
	case short.offered != t.offered(): // the edge's ledger needs the new position, and a refusal has none
	case short.seq == 0:
		return t.probe()
	case t.req.First > short.seq, time.Since(short.at) >= shortageTTL: // the edge's next message may be another one
	case short.account > 0 && !t.stream.Room(short.account):
		return t.refusedRoom()
	case short.account == 0 && !t.stream.Fits(short.need):
		return t.refusedFull(short)
	}
	return nil
}

// probe returns an error if the stream has no room for any batch. It proposes one that changes nothing,
// and so meets the same limits and disks as the edge's next batch.
func (t *target) probe() error {
	outcome := make(chan error, 1)
	t.stream.Ingest(&command.Ingest{Edge: t.req.Edge, UID: t.req.UID}, func(_ command.Position, err error) { outcome <- err })
	t.targets.o.Engine.Kick()
	select {
	case err := <-outcome:
		if lacksRoom(err) {
			return err
		}
		return nil
	case <-t.ctx.Done():
		return context.Cause(t.ctx)
	}
}
