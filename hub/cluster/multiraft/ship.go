package multiraft

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/internal/base/retry"
	"petiole/internal/base/varint"
)

// A snapshot's connection carries these chunks:
//
//	request   version, group, source, receiver, lowest useful index
//	response  empty, or the reason for a refusal
//	state     the machines' bytes in both directions, then an empty chunk from the source
//	trailer   index, its term, the source's term, members

// trailer is the Raft metadata at the end of a transfer.
type trailer struct {
	id   entryID
	term uint64 // the source's current term
	conf *pb.ConfState
}

func encodeTrailer(id entryID, term uint64, conf *pb.ConfState) []byte {
	return appendConf(appendUints(nil, id.index, id.term, term), conf)
}

func decodeTrailer(b []byte, self ReplicaID) (trailer, error) {
	d := varint.NewReader(b)
	t := trailer{entryID{d.Uint(), d.Uint()}, d.Uint(), readConf(&d)}
	if !d.Failed() && !slices.Contains(members(t.conf), uint64(self)) {
		return t, errors.New("this replica is no longer a member")
	}
	return t, readErr(&d)
}

// ServeSnapshot serves a connection from another host's [Transport.Dial], and closes it.
func (h *Host) ServeSnapshot(from NodeID, conn net.Conn) {
	var watch sync.WaitGroup
	defer watch.Wait()
	ctx, cancel := context.WithCancel(h.ctx)
	defer cancel()
	watch.Go(func() {
		defer conn.Close()
		for retry.Sleep(ctx, sourceTicks*tickInterval) {
			if h.peers.get(from).transferSilence() > transferTicks {
				return
			}
		}
	})
	c := &chunks{conn: conn, peer: h.peers.get(from), began: time.Now()}
	if err := h.serveSnapshot(from, c); err != nil && h.ctx.Err() == nil {
		h.o.Log.Info("a snapshot was not sent; the other node asks again", "node", from, "err", err)
	}
}

func (h *Host) serveSnapshot(from NodeID, c *chunks) error {
	request, err := c.next()
	if err != nil {
		return err
	}
	d := varint.NewReader(request)
	version := d.Uint()
	id := ID(d.Uint())
	source := ReplicaID(d.Uint())
	to := ReplicaID(d.Uint())
	need := d.Uint()
	g := h.Group(id)
	knownVersion := version == wireVersion || version == backfillVersion
	switch {
	case d.Failed() || !knownVersion || to.Node() != from:
		return c.send([]byte("the request cannot be read"))
	case g == nil || g.self != source:
		return c.send([]byte("it has no such replica"))
	case version == backfillVersion:
		return g.serveBackfill(newCopyConn(c.conn, c.peer), need, d.Uint(), d.Uint())
	}
	applied, generation, ok := g.beginShip(to, need)
	if !ok {
		return c.send([]byte("its replica is damaged or behind"))
	}
	var shipped bool
	defer g.endTask(func() { g.endHold(shipped) })
	defer context.AfterFunc(g.ctx, func() { c.conn.Close() })()
	if shipped, err = g.ship(c, applied, generation); err != nil {
		return fmt.Errorf("group %d: %w", id, err)
	}
	_, _ = c.next() // wait until the receiver has stored the snapshot and closes the connection, so that the entries after it are kept meanwhile
	return nil
}

// beginShip prepares to send a snapshot. It takes the mutex, waits briefly until the state machine
// has a state that the receiver can use, and registers a background task.
func (g *Group) beginShip(to ReplicaID, need uint64) (applied, generation uint64, ok bool) {
	ctx, cancel := context.WithTimeout(g.ctx, time.Second)
	defer cancel()
	_ = g.await(ctx, func() bool {
		if g.raft == nil || g.damage != nil {
			return true
		}
		applied, generation = g.applied, g.generation
		usable := applied >= max(need, g.store.base.index) && g.describes(applied) && g.received == nil
		ok = usable && slices.Contains(members(g.confsFrom(applied)[0].conf), uint64(to))
		if ok {
			g.beginHold()
			g.tasks++
		}
		return ok
	})
	return applied, generation, ok
}

// describes reports whether the replica knows the term and the members at an index that its state
// machine has applied. A restart may have forgotten the commit of that entry, and a follower's log may
// then have another one there. A leader's log has every committed entry. A leader must not wait for the
// commit either, because that may need the receiver of its snapshot.
func (g *Group) describes(index uint64) bool {
	return index <= g.appliable ||
		g.role == raft.StateLeader && index <= g.store.last() && !g.store.changesMembers(g.appliable, index)
}

// ship sends a snapshot, and reports whether the state machine has sent all its state. It runs
// without the mutex.
func (g *Group) ship(c *chunks, applied, generation uint64) (bool, error) {
	if err := c.send(nil); err != nil {
		return false, err
	}
	index, err := g.machine.Ship(g.ctx, c)
	if err != nil {
		return false, err
	}
	// Label the snapshot with the higher of two indexes: the one that the state machine has
	// reported, and the replica's applied index. That is valid, because the entries between the two
	// have no commands.
	trailer, err := g.trailer(max(index, applied), generation)
	if err != nil {
		return true, err
	}
	return true, errors.Join(c.send(nil), c.send(trailer))
}

// trailer takes the mutex and returns the last chunk of a snapshot transfer, which holds the
// snapshot's Raft metadata.
func (g *Group) trailer(index, generation uint64) ([]byte, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	id, conf := g.store.id(index), g.confsFrom(index)[0]
	switch {
	case generation != g.generation:
		return nil, errors.New("the state was damaged or replaced meanwhile")
	case id.term == 0 || conf.index > index:
		return nil, errors.New("the group has moved on too far meanwhile")
	}
	g.hold.shipped = index
	return encodeTrailer(id, g.term, conf.conf), nil
}
