package meta

import (
	"cmp"
	"slices"
	"time"

	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream/api"
)

// MoveOp is a step of a move between clusters.
type MoveOp string

// The steps of the source.
const (
	MoveDepart   MoveOp = "depart"   // begins the move to Cluster, with Placement
	MoveAccepted MoveOp = "accepted" // the target has chosen Targets
	MoveWithdraw MoveOp = "withdraw" // ends a move that the target has not accepted, with Failure
	MoveStay     MoveOp = "stay"     // the stream's log has ended the move, with Failure
	MoveLeave    MoveOp = "leave"    // the target serves the stream, so its replicas here are removed
	MoveFinish   MoveOp = "finish"   // the other clusters know the outcome
)

// The steps of the target.
const (
	MoveArrive MoveOp = "arrive" // chooses nodes for Stream of Cluster, within Limits
	MoveTake   MoveOp = "take"   // lists the stream, and founds its group at Index
	MoveDrop   MoveOp = "drop"   // removes the copies; it is stale if the stream was taken
)

// The steps after a cluster was lost or restored.
const (
	MoveFence     MoveOp = "fence"     // like MoveLeave, but the replicas are kept
	MoveSupersede MoveOp = "supersede" // like MoveFence, for a move to Cluster that this state does not know
	MoveSeize     MoveOp = "seize"     // claims the stream under a new number; if it is not listed, from the copy in Recover
	MoveDiscard   MoveOp = "discard"   // removes all copies of a stream that belongs to another cluster
)

// MoveStep is the command for a [MoveOp]. A late or repeated step is stale, and changes nothing.
type MoveStep struct {
	Op MoveOp
	MoveID
	Cluster   string            `json:",omitempty"`
	Time      time.Time         `json:",omitzero"`
	Placement *api.Placement    `json:",omitempty"`
	Targets   []api.DesiredPeer `json:",omitempty"`
	Failure   *api.Error        `json:",omitempty"`
	Stream    *Stream           `json:",omitempty"`
	Limits    Limits            `json:",omitzero"`
	Index     uint64            `json:",omitempty"`
	Recover   *Recover          `json:",omitempty"`
}

func (t *step) moveStep(c *MoveStep) Result {
	old, s := t.Move(c.StreamID), t.streams.Get(pathOf(c.StreamID))
	m := *cmp.Or(old, &Move{})
	fresh := Move{MoveID: c.MoveID, Cluster: c.Cluster, Taken: m.Taken, Began: c.Time}
	listed, unused := s != nil && s.UID == c.UID, c.Number > t.LastMove(c.StreamID)
	in := func(phases ...MovePhase) bool { return old.Is(c.MoveID, phases...) }
	var err *api.Error
	switch op := c.Op; {
	case op == MoveDepart && listed && unused && !old.Running():
		m = fresh
		err = t.depart(&m, s, c.Placement)
	case op == MoveAccepted && in(Preparing):
		m.Phase, m.Targets, s = Leaving, c.Targets, s.clone()
		t.replicate(s)
		t.store(s)
	case op == MoveWithdraw && in(Preparing), op == MoveStay && in(Leaving):
		m.Phase, m.Failure = Ending, c.Failure
	case op == MoveLeave && in(Leaving):
		m.Phase = Left
		t.drop(s)
		t.removeCopies(s)
	case op == MoveFence && in(Leaving), op == MoveSupersede && listed && s.Moves < c.Number && !in(Leaving):
		m = fresh
		m.Phase, m.Stream = Left, &Stream{Spec: s.Spec}
		t.drop(s)
	case op == MoveFinish && in(Ending, Left):
		m.Phase = Over

	case op == MoveArrive && unused && c.Stream != nil:
		m = fresh
		err = t.arrive(&m, c.Stream, c.Limits)
	case op == MoveTake && in(Arriving):
		t.take(&m, c.Index)
	case op == MoveDrop && in(Arriving):
		m.Phase = Over
		t.removeCopies(m.Stream)
	case op == MoveDrop && unused && s == nil && m.Phase == Over:
		m = fresh // a late MoveArrive is then stale
	case op == MoveDrop:
		return Result{Stale: m.Taken >= c.Number}

	case op == MoveSeize && unused && listed:
		t.keep(&m, s, c.MoveID)
	case op == MoveSeize && unused && c.Recover != nil && t.Elsewhere(c.StreamID, c.UID):
		err = t.seize(&m, c.Recover, c.Number)
	case op == MoveDiscard && in(Arriving, Left, Over) && t.Elsewhere(c.StreamID, c.UID):
		t.discard(&m)
	default:
		return Result{Stale: true}
	}
	if err == nil {
		if m.Phase == Over {
			m.Stream = nil
		}
		t.setMove(&m)
		t.changed = append(t.changed, c.StreamID)
	}
	return Result{Err: err}
}

func (t *step) depart(m *Move, s *Stream, p *api.Placement) *api.Error {
	if !s.Settled || s.Pending {
		return refusal("the replicas or the configuration of stream %s are changing; try again when `hub status` shows it as current", m.StreamID)
	}
	m.Phase, m.Stream = Preparing, &Stream{Spec: s.Spec, Grows: s.Grows, Sized: s.Sized, Group: nextGroup(s.UID, max(s.Group, 1))}
	m.Stream.Config.Placement = p
	return nil
}

// nextGroup returns the ID of the group that succeeds a stream's group.
func nextGroup(uid [16]byte, after multiraft.ID) multiraft.ID {
	return FamilyOf(uid) + after&generationMask%generationMask + 1
}

func (t *step) removeCopies(s *Stream) {
	for _, r := range s.Replicas {
		t.addTombstone(r.Node, s, false)
	}
}

func (t *step) arrive(m *Move, from *Stream, limits Limits) *api.Error {
	s := &Stream{Spec: from.Spec, Grows: from.Grows, Sized: from.Sized, Group: from.Group}
	if why := t.ArrivalObstacle(m.StreamID); why != "" {
		return refusal("the new cluster %s", why)
	}
	if t.overlaps(s.Account, &s.Config) {
		return api.ErrStreamSubjectOverlap
	}
	if err := t.checkLimits(s.Account, &s.Config, nil, limits); err != nil {
		return err
	}
	p := t.mover(t.view, s) // chooses only nodes that are online
	nodes, err := p.complete(nil)
	for _, name := range p.leaderFirst(nodes) {
		s.Replicas = append(s.Replicas, Replica{Node: name})
	}
	m.Phase, m.Stream = Arriving, s
	return err
}

// take cannot fail, because the source no longer serves the stream.
func (t *step) take(m *Move, index uint64) {
	s := m.Stream.clone()
	slices.SortStableFunc(s.Replicas, func(a, b Replica) int { return favor(a.Node, b.Node, t.view.online) })
	for i, r := range s.Replicas {
		s.Replicas[i] = t.newReplica(r.Node)
	}
	s.Founders, s.FoundedAt, s.Moves, s.MembersRev, s.Settled = s.Voters(), index, m.Number, t.Rev, true
	t.setConfig(s, &s.Config) // the copies have the old placement
	t.store(s)
	m.Phase, m.Taken = Over, m.Number
}

// keep makes a listed stream outrank whatever another cluster has of it. Its leader then lifts any halt.
func (t *step) keep(m *Move, old *Stream, id MoveID) {
	s := old.clone()
	s.Moves = id.Number
	t.store(s)
	if m.Running() {
		m.Phase = Ending
	} else {
		*m = Move{MoveID: id, Taken: m.Taken}
	}
}

// seize lists a stream that continues from one node's copy.
func (t *step) seize(m *Move, c *Recover, number uint64) *api.Error {
	if m.In(Arriving) {
		c.Spec, c.Group = m.Stream.Spec, m.Stream.Group
	}
	if err := t.refound(c); err != nil {
		return err
	}
	s := t.streams.Get(pathOf(m.StreamID)).clone()
	s.Moves = number
	t.setConfig(s, &s.Config)
	t.store(s)
	m.Phase, m.Number, m.Taken = Over, number, number
	return nil
}

func (t *step) discard(m *Move) {
	for _, n := range t.Nodes {
		stone := &Tombstone{Node: n.Name, StreamID: m.StreamID, UID: m.UID, Rev: t.Rev}
		t.tombstones = t.tombstones.With(stone.path(), stone)
	}
	m.Phase = Over
}
