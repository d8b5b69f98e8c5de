package meta

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"

	"petiole/hub/cluster/multiraft"
	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// Machine applies commands. It is not safe for concurrent use, but the states that it returns are.
type Machine struct {
	state    *State
	known    int // the highest version of the cluster protocol that this program supports
	subjects subject.Index[accounts.StreamID]
}

// NewMachine returns a machine that starts from s. known is the program's [Version].
func NewMachine(s *State, known int) *Machine {
	m := &Machine{state: s, known: known}
	for st := range s.All() {
		m.claim(st)
	}
	return m
}

// State returns the current state.
func (m *Machine) State() *State { return m.state }

// Apply applies an encoded command. It returns the streams whose entries have changed, or whose
// removal orders (tombstones) have. After an error the state is unchanged, and no later command may
// be applied.
func (m *Machine) Apply(index uint64, command []byte) (res Result, changed []accounts.StreamID, err error) {
	var c Command
	switch err := json.Unmarshal(command, &c); {
	case c.Version > m.state.CommonVersion(c.Version):
		// A node that does not support the command's version has joined the cluster since the
		// command was proposed. So all nodes skip the command, and the proposer retries it.
		m.state = new(*m.state)
		m.state.Index = index
		return Result{Skipped: true}, nil, nil
	case c.Version > m.known:
		return res, nil, ErrVersion
	case err != nil:
		return res, nil, fmt.Errorf("meta command %d: %w", index, err)
	}
	next := *m.state
	next.Index, m.state = index, &next
	if first := next.results.get(c.ID); first != nil {
		return *first, nil, nil
	}
	next.Rev++
	next.Version = max(next.Version, c.Version)
	t := step{State: &next, machine: m, view: c.View, seed: c.ID}
	res = t.run(&c)
	res.Rev = next.Rev
	next.results = next.results.with(c.ID, new(res))
	return res, t.changed, nil
}

// step applies one command to a new state that other goroutines cannot see yet. Each command checks
// all its conditions before it changes anything.
type step struct {
	*State
	machine *Machine
	view    View
	seed    string
	drawn   uint64
	changed []accounts.StreamID
}

func (t *step) run(c *Command) Result {
	switch {
	case c.Admit != nil:
		return t.admit(c.Admit)
	case c.Drain != nil:
		return Result{Err: t.drain(c.Drain)}
	case c.Remove != nil:
		return Result{Err: t.remove(c.Remove)}
	case c.Create != nil:
		return t.create(c.Create)
	case c.Adopt != nil:
		return t.adopt(c.Adopt)
	case c.Update != nil:
		return Result{Err: t.update(c.Update)}
	case c.Grow != nil:
		return Result{Err: t.grow(c.Grow)}
	case c.Configured != nil:
		return Result{Stale: !t.configured(c.Configured)}
	case c.Delete != nil:
		return Result{Err: t.delete(c.Delete)}
	case c.RemovePeer != nil:
		return Result{Err: t.removePeer(c.RemovePeer)}
	case c.Replace != nil:
		return Result{Stale: !t.replace(c.Replace)}
	case c.Settle != nil:
		return Result{Stale: !t.settle(c.Settle)}
	case c.Recover != nil:
		return Result{Err: t.recover(c.Recover)}
	case c.OrderRemoval != nil:
		return Result{Stale: !t.orderRemoval(c.OrderRemoval)}
	case c.CopyRemoved != nil:
		return Result{Stale: !t.dropTombstone(c.CopyRemoved)}
	case c.Move != nil:
		return t.moveStep(c.Move)
	case c.Put != nil:
		return t.put(c.Put)
	case c.Repair:
		t.repair()
		return Result{}
	case c.Rebalance:
		return Result{Moved: t.rebalance()}
	}
	return Result{Err: api.ErrBadRequest}
}

// random returns the next pseudo-random number, seeded by the command's ID.
func (t *step) random() uint64 {
	t.drawn++
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %d", t.seed, t.Rev, t.drawn))
	return binary.BigEndian.Uint64(sum[:])
}

// newID returns an unused replica id, in the range of [multiraft.NewReplicaID].
func (t *step) newID(n multiraft.NodeID) multiraft.ReplicaID {
	return multiraft.ReplicaID(1+t.random()>>17)<<16 | multiraft.ReplicaID(n)
}

// store adds or replaces a stream. For each node that has a replica of it, store withdraws any
// pending order to remove the stream (a tombstone), so that the node keeps its copy.
func (t *step) store(s *Stream) {
	k := s.Key()
	if old := t.streams.Get(pathOf(k)); old != nil {
		t.drop(old)
	} else {
		t.changed = append(t.changed, k)
	}
	t.streams = t.streams.With(pathOf(k), s)
	t.count(1, s)
	t.machine.claim(s)
	for _, r := range s.Replicas {
		t.tombstones = t.tombstones.Without((&Tombstone{Node: r.Node, StreamID: k, UID: s.UID}).path())
	}
}

func (t *step) drop(s *Stream) {
	t.streams = t.streams.Without(pathOf(s.Key()))
	t.count(-1, s)
	t.machine.release(s)
	t.changed = append(t.changed, s.Key())
}

// indexed returns the key of an account's subject in the index of all streams' subjects. The
// account name is hex-encoded, so that it forms one subject token.
func indexed(account, subj string) string {
	return "a" + hex.EncodeToString([]byte(account)) + "." + subj
}

func (m *Machine) claim(s *Stream) {
	for _, subj := range s.Config.Subjects {
		_ = m.subjects.Insert(indexed(s.Account, subj), "", s.Key()) // cannot fail: the subjects of streams are valid
	}
}

func (m *Machine) release(s *Stream) {
	for _, subj := range s.Config.Subjects {
		m.subjects.Remove(indexed(s.Account, subj), "", s.Key())
	}
}

// overlaps reports whether the subjects in cfg overlap those of another stream in the account.
func (t *step) overlaps(account string, cfg *api.StreamConfig) bool {
	if own := t.Stream(account, cfg.Name); own != nil {
		t.machine.release(own)
		defer t.machine.claim(own)
	}
	return slices.ContainsFunc(cfg.Subjects, func(s string) bool { return t.machine.subjects.Overlaps(indexed(account, s)) })
}

func refusal(format string, args ...any) *api.Error {
	return api.ErrRaftGeneral.With("err", fmt.Sprintf(format, args...))
}
