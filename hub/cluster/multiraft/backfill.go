package multiraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"

	"petiole/internal/base/varint"
)

// A backfill takes the place of a snapshot for an intact replica. The receiver applies the entries that it
// missed, without logging them, and saves its state. Its log then continues as after a snapshot.
//
// The connection begins like a snapshot's. After the response it carries messages as in copy.go:
//
//	request   backfillVersion, group, source, receiver, lowest useful index, the receiver's applied and last index
//	response  empty, or the reason for a refusal
//	entries   repeated: a run, then the estimated bytes that remain; at the end an empty message
//	trailer   as for a snapshot
const backfillVersion = 1<<8 | wireVersion

var errNoBackfill = errors.New("the replica cannot continue with that node's entries")

// serveBackfill sends the committed entries above after, unless they begin beyond the receiver's last one.
// It runs without the mutex.
func (g *Group) serveBackfill(c *CopyConn, need, after, last uint64) error {
	p, err := g.nextRun(need, after)
	if err == nil && p.before > max(after, last) {
		err = errors.New("it no longer has the next entries")
	}
	if err != nil {
		return c.c.send([]byte(err.Error()))
	}
	for err = c.c.send(nil); err == nil; p, err = g.nextRun(need, p.last) {
		if err := errors.Join(c.Send(p.run), c.Send(appendUints(nil, uint64(p.left)))); err != nil {
			return err
		}
		if p.trailer != nil {
			return errors.Join(c.Send(nil), c.Send(p.trailer))
		}
	}
	return err
}

// part is one step of a backfill.
type part struct {
	run     []byte
	before  uint64 // the index after which run begins
	last    uint64 // the index at which run ends
	left    int64  // the estimated bytes of later runs
	trailer []byte // set for the last run
}

// nextRun takes the mutex, and returns the oldest run with entries above after. That run may begin
// later, because the receiver's log may reach further than its machine.
func (g *Group) nextRun(need, after uint64) (p part, err error) {
	g.mu.Lock()
	s, files := &g.store, g.h.archive.after(g.owner(), after)
	usable := g.raft != nil && g.appliable >= need
	archived := after < s.before.index && len(files) > 0
	run := s.run(min(after, g.appliable), g.appliable, g.h.runSize())
	if archived {
		inMemory := s.weight(files[len(files)-1].last, g.appliable)
		p = part{before: files[0].before, last: files[0].last, left: sizeOf(files[1:]) + inMemory}
	} else {
		p = part{before: run.before.index, last: run.last(), left: s.weight(run.last(), g.appliable)}
		if p.left == 0 {
			p.trailer = encodeTrailer(s.id(p.last), g.term, g.conf())
		}
	}
	g.mu.Unlock()
	switch {
	case !usable:
		err = errors.New("its replica has stopped or is behind")
	case !archived:
		p.run = encodeRun(g.id, &run)
	default:
		if p.run, err = g.h.archive.read(files[0]); err != nil {
			g.log.Warn("cannot read the entries that another replica lacks; it turns to other nodes, or gets a full copy. Check the disk",
				"file", g.h.archive.path(files[0]), "err", err)
		}
	}
	return p, err
}

// mayBackfill reports whether the machine can take more entries. One that lacks space needs a snapshot,
// which fits if the stream has shrunk.
func (g *Group) mayBackfill() bool {
	return g.healthy() && !g.detached() && !g.outOfRoom() && g.room.Bytes >= 0 && !g.h.full()
}

// backfill asks the sources in turn for the missed entries. It returns errNoBackfill if the replica needs a
// snapshot. It runs without the mutex.
func (g *Group) backfill(ctx context.Context, sources []ReplicaID, need uint64) error {
	if size, _ := g.stateSize(); size < g.h.smallState() {
		return errNoBackfill
	}
	for i, source := range sources {
		err := g.backfillFrom(ctx, source, need)
		if errors.Is(err, errNoBackfill) || errors.Is(err, errRefused) {
			continue
		}
		// A broken connection is worth another attempt. But an unreachable node must not keep the
		// replica from the first source's snapshot.
		if err == nil || i == 0 || g.Status().Copy.Done > 0 {
			return err
		}
	}
	return errNoBackfill
}

func (g *Group) backfillFrom(ctx context.Context, source ReplicaID, need uint64) error {
	var applied, last uint64
	var ok bool
	g.drive(func() { applied, last, ok = g.applied, g.store.last(), g.mayBackfill() })
	if !ok {
		return errNoBackfill
	}
	c, hangUp, err := g.request(ctx, source, backfillVersion, need, applied, last)
	if err != nil {
		return err
	}
	defer hangUp()
	if err := g.receiveRuns(ctx, c); err != nil {
		return err
	}
	message, err := c.Receive()
	if err != nil {
		return err
	}
	t, err := decodeTrailer(message, g.self)
	if err != nil {
		return err
	}
	if err := g.machine.Save(); err != nil { // the log must not begin after entries that a power cut can undo
		return fmt.Errorf("save the missed entries: %w", err)
	}
	saved := g.machine.Saved()
	g.do(func() {
		if g.healthy() && g.role != raft.StateLeader && g.applied >= t.id.index {
			g.log.Info("applied the entries that this replica had missed", "index", t.id.index, "bytes", g.backfilled.Done, "from_node", source.Node())
			g.continueAfter(t, saved)
		}
	})
	return nil
}

// receiveRuns lets a worker apply each run before it reads the next. It runs without the mutex.
func (g *Group) receiveRuns(ctx context.Context, c *CopyConn) error {
	defer g.drive(func() { g.missed = store{} })
	for {
		b, err := c.Receive()
		if err != nil || len(b) == 0 {
			return err
		}
		run, malformed := decodeRun(g.id, b)
		left, err := c.Receive()
		if err := cmp.Or(err, malformed); err != nil {
			return err
		}
		var ok bool
		g.do(func() { ok = g.queueMissed(run) })
		if ok {
			err = g.await(ctx, func() bool {
				ok = g.applied >= run.last()
				return ok || !g.mayBackfill()
			})
		}
		if !ok {
			return cmp.Or(err, errNoBackfill)
		}
		g.drive(func() {
			d, done := varint.NewReader(left), g.backfilled.Done+int64(len(b))
			g.backfilled = Progress{done, done + int64(d.Uint())}
		})
	}
}

// queueMissed hands a run to the workers, and reports whether it continues the machine's history.
func (g *Group) queueMissed(run store) bool {
	s := &g.store
	if run.before.index <= g.applied {
		// The machine may be ahead of the commit index. The log then does not know its last entry.
		if g.applied <= min(g.appliable, run.last()) && s.id(g.applied) != run.id(g.applied) {
			return false
		}
		g.missed = run
		return true
	}
	if g.detached() || s.id(run.before.index) != run.before {
		return false
	}
	// The log has the entry before the run. So all its entries up to that one are committed.
	g.missed = store{before: s.id(g.applied)}
	for _, e := range slices.Concat(s.span(g.applied, run.before.index), run.slots) {
		g.missed.put(e)
	}
	return true
}
