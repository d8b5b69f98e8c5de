package multiraft

import (
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/storage"
	"petiole/storage/wal"
)

// recoveryLead is the number of terms that a recovered group skips. Client messages are routed to
// the leader with the highest term. The jump keeps them away from former members that return and
// elect a leader among themselves.
const recoveryLead = 1 << 16

// firstTerm returns the term in which a group is founded. The low 16 bits of a stream's group id
// are its generation, which starts at 1 and rises with each recovery and each move to another cluster.
// Several voters continue an earlier generation only if they begin above index 1.
func firstTerm(id ID, voters int, index uint64) uint64 {
	if life := uint64(uint16(id)); life > 1 && (voters == 1 || index > 1) && !id.IsMeta() {
		return 1 + (life-1)*recoveryLead
	}
	return 1
}

// edit represents a call of Create, Join, Remove or Recover that is in progress.
type edit struct {
	pin  storage.LSN // the lowest LSN that the call's records can have; the log is not trimmed beyond it
	done chan struct{}
}

// edit runs fn, which creates or removes replicas, while no other such call uses any of the given
// groups. Calls for other groups run concurrently, and share one sync of the log.
func (h *Host) edit(fn func() error, ids ...ID) error {
	e := &edit{pin: h.wal.Appended() + 1, done: make(chan struct{})}
	for {
		other, err := h.beginEdit(e, ids)
		if err != nil {
			return err
		}
		if other == nil {
			break
		}
		<-other.done
	}
	defer close(e.done)
	err := fn()
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range ids {
		delete(h.edits, id)
	}
	return err
}

func (h *Host) beginEdit(e *edit, ids []ID) (other *edit, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closing {
		return nil, ErrClosed
	}
	for _, id := range ids {
		if other := h.edits[id]; other != nil {
			return other, nil
		}
	}
	for _, id := range ids {
		h.edits[id] = e
	}
	return nil, nil
}

// Create durably creates one of the first replicas of a new group, unless it exists. The state
// machines of all voters must be identical at the given log index; pass 1 for empty state machines.
// The first voter campaigns when it starts.
func (h *Host) Create(id ID, self ReplicaID, voters []ReplicaID, index uint64) error {
	conf := newConf(voters...)
	if !slices.Contains(voters, self) || slices.Contains(voters, 0) || len(members(conf)) != len(voters) {
		return fmt.Errorf("create group %d: the voters %v must be distinct and include %v", id, voters, self)
	}
	base := entryID{max(index, 1), 1}
	s := store{
		base: base, conf: conf,
		hard:   hardState{term: firstTerm(id, len(voters), index), commit: base.index},
		before: base,
	}
	if index > 1 {
		s.floor = index
	}
	return h.edit(func() error {
		switch g := h.Group(id); {
		case g == nil:
			return h.add(id, self, s)
		case g.self != self:
			return ErrExists
		}
		return nil
	}, id)
}

// Join durably creates an empty replica, unless it exists. The new replica replaces any other
// replica of the group on this node. Its state machine gets a snapshot once the leader has learned
// the replica's id through [Group.SetMembers].
func (h *Host) Join(id ID, self ReplicaID) error {
	return h.edit(func() error {
		old := h.Group(id)
		if old != nil && old.self == self {
			return nil
		}
		return h.retire(old, func() error { return h.add(id, self, store{conf: newConf()}) })
	}, id)
}

// Remove durably removes this node's replica of a group, if there is one. The replica's state
// machine is not called afterwards.
func (h *Host) Remove(id ID) error {
	return h.edit(func() error { return h.remove(h.Group(id)) }, id)
}

// Recover turns this node's replica of one group (from) into the only voter of another group (to).
// The replica may be marked as lost. All its entries count as committed. The two groups may be the
// same, but self must be a new id. After a crash, repeating the call finishes the work.
func (h *Host) Recover(from, to ID, self ReplicaID) error {
	return h.edit(func() error {
		old, g := h.Group(from), h.Group(to)
		switch {
		case g != nil && g.self == self:
		case old == nil:
			return ErrNotFound
		case from == to:
			return h.retire(old, func() error { return h.add(to, self, old.survivor(self)) })
		case g != nil:
			return ErrExists
		default:
			old.stop()
			if err := h.add(to, self, old.survivor(self)); err != nil {
				return err
			}
		}
		if from == to {
			return nil
		}
		return h.remove(old)
	}, from, to)
}

// survivor returns a copy of the replica's log for a recovered group in which self is the only
// voter. Entries that change the membership become empty entries in the copy.
func (g *Group) survivor(self ReplicaID) store {
	g.mu.Lock()
	defer g.mu.Unlock()
	old := &g.store
	base := entryID{max(old.base.index, 1), max(old.base.term, 1)}
	s := store{base: base, conf: newConf(self), flags: replicaRecovered, before: base}
	for _, e := range old.span(base.index, old.last()) {
		if !hasCommands(e.entry) {
			e.entry = newEntry(old.id(e.entry.GetIndex()), pb.EntryNormal, nil)
		}
		s.put(e)
	}
	s.hard = hardState{term: old.hard.term + recoveryLead, commit: s.last()}
	return s
}

// add writes a new replica to the log and registers it. Its restartPoint record is written last, so
// after a crash before that record the replica does not exist.
func (h *Host) add(id ID, self ReplicaID, s store) error {
	if id == 0 || self == 0 {
		return errors.New("group: the ids of groups and replicas must not be 0")
	}
	h.mu.Lock()
	h.number++
	g := h.newGroup(id, self, h.number, s)
	h.mu.Unlock()
	h.wal.SetLast(g.number, 0)
	start := h.wal.Appended() + 1
	err := g.writeDurably(func() error {
		if err := g.copyEntries(start); err != nil {
			return err
		}
		return g.writeRestartPoint(s.restartPoint)
	})
	if err != nil {
		g.cancel()
		h.wal.ForgetLast(g.number)
		return fmt.Errorf("add a replica of group %d: %w", id, err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.groups[id] = g
	return nil
}

func (h *Host) remove(g *Group) error {
	if g == nil {
		return nil
	}
	return h.retire(g, func() error {
		err := g.writeDurably(func() error { return g.writeRestartPoint(restartPoint{conf: newConf(), flags: replicaRemoved}) })
		if err != nil {
			return fmt.Errorf("remove the replica of group %d: %w", g.id, err)
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.groups, g.id)
		return nil
	})
}

// retire stops a replica, if there is one, and calls supersede to write the records that remove or
// replace it. The old replica writes nothing more, because a later record would revive it at the
// next start.
func (h *Host) retire(g *Group, supersede func() error) error {
	if g == nil {
		return supersede()
	}
	g.stop()
	g.drive(func() { g.retired = true })
	if err := supersede(); err != nil {
		g.drive(func() { g.retired = false })
		return err
	}
	end := h.wal.Appended()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ended[g.number] = end
	return nil
}

// writeDurably calls write under the mutex, retries until the log has space, and waits for the
// sync.
func (g *Group) writeDurably(write func() error) error {
	for {
		g.mu.Lock()
		err := write()
		size := g.refused
		g.mu.Unlock()
		if err == nil {
			return g.h.wal.Commit()
		}
		if errors.Is(err, wal.ErrNoSpace) {
			err = g.h.wal.Grow(size)
		}
		if err != nil {
			return err
		}
	}
}
