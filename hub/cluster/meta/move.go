package meta

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// MovePhase says how far a cluster has come with its part of a move.
//
//	source:  Preparing ─► Leaving ─► Left ─► Over        target:  Arriving ─► Over
//	             └───────────┴─────► Ending ──┘
type MovePhase string

// The phases of a move.
const (
	Over      MovePhase = ""
	Preparing MovePhase = "preparing" // the target has not accepted yet
	Leaving   MovePhase = "leaving"   // the stream's own log decides whether it goes or stays
	Ending    MovePhase = "ending"    // the stream stays, and the target must be told
	Left      MovePhase = "left"      // the target has the stream, and all clusters must learn that
	Arriving  MovePhase = "arriving"  // nodes copy the stream, which clients do not see here
)

// MoveID names a move. The numbers of a stream's moves rise, whichever clusters take part.
type MoveID struct {
	accounts.StreamID
	UID    [16]byte
	Number uint64
}

// Move is the latest move of a stream from or to this cluster. It stays when it is over, so that late calls
// and old copies are recognized.
type Move struct {
	MoveID
	Phase   MovePhase `json:",omitempty"`
	Cluster string    // the other cluster
	Taken   uint64    `json:",omitempty"` // the number of the last move that has brought the stream here

	// Stream is the stream as the target is to have it. It is nil when the move is over.
	Stream *Stream `json:",omitempty"`

	// These fields are set at the source.
	Began   time.Time         `json:",omitzero"`
	Targets []api.DesiredPeer `json:",omitempty"` // the nodes that the target has chosen
	Failure *api.Error        `json:",omitempty"` // why the move has ended; nil for a cancel
}

// In reports whether a move, which may be nil, is in one of these phases.
func (m *Move) In(phases ...MovePhase) bool { return m != nil && slices.Contains(phases, m.Phase) }

// Is is like In, for the move with this ID.
func (m *Move) Is(id MoveID, phases ...MovePhase) bool { return m.In(phases...) && m.MoveID == id }

// Running reports whether it is still open which cluster gets the stream. m may be nil.
func (m *Move) Running() bool { return m.In(Preparing, Leaving, Arriving) }

// Refusal returns the error for a change that must wait for a running move, or else nil. m may be nil.
func (m *Move) Refusal() *api.Error {
	if !m.Running() {
		return nil
	}
	return api.MoveInProgress(m.Name)
}

// Move returns the latest move of the streams with this name, or nil.
func (s *State) Move(k accounts.StreamID) *Move {
	if s.moves == nil {
		return nil
	}
	return s.moves.Get(pathOf(k))
}

// Moves yields the latest move of each name.
func (s *State) Moves() iter.Seq[*Move] { return s.moves.Values("") }

// LastMove returns the highest number that a move of this name has had, as far as this cluster knows.
func (s *State) LastMove(k accounts.StreamID) (number uint64) {
	if m := s.Move(k); m != nil {
		number = m.Number
	}
	if st := s.streams.Get(pathOf(k)); st != nil {
		number = max(number, st.Moves)
	}
	return number
}

// Elsewhere reports whether a stream belongs to another cluster, so that no copy of it may serve here.
func (s *State) Elsewhere(k accounts.StreamID, uid [16]byte) bool {
	m, st := s.Move(k), s.streams.Get(pathOf(k))
	return m != nil && m.UID == uid && (st == nil || st.UID != uid) && !s.Deleted(uid)
}

// ArrivalObstacle returns why no stream of this name can begin to move here, or "".
func (s *State) ArrivalObstacle(k accounts.StreamID) string {
	switch m := s.Move(k); {
	case s.streams.Get(pathOf(k)) != nil:
		return "has a stream of that name; delete one of the two, or wait until the last move is complete"
	case m.In(Arriving):
		return fmt.Sprintf("has the copies of an earlier move; if they stay, run `%s` there", RecoverCommand(k, "--discard"))
	case m.In(Ending, Left):
		return "has not completed the stream's last move; connect all clusters, and try again"
	}
	for _, n := range s.Nodes {
		for range s.TombstonesOf(n.Name, k) {
			return fmt.Sprintf("still removes an earlier copy from node %s; start or remove that node, and try again", n.Name)
		}
	}
	return ""
}

// RecoverCommand returns the command line that recovers a stream, or the meta group for the zero key.
func RecoverCommand(k accounts.StreamID, flags ...string) string {
	words := append([]string{"hub recover"}, flags...)
	if k.Name != "" && k.Account != accounts.Global {
		words = append(words, "--account", k.Account)
	}
	return strings.TrimSpace(strings.Join(append(words, k.Name), " "))
}

// moveOn returns a running move that needs a node, or nil.
func (s *State) moveOn(node string) *Move {
	for m := range s.Moves() {
		if m.Running() && cmp.Or(s.streams.Get(pathOf(m.StreamID)), m.Stream).On(node) != nil {
			return m
		}
	}
	return nil
}

// setMove replaces the move of a name. An arriving stream counts against the limits of its account and nodes.
func (s *State) setMove(m *Move) {
	if old := s.Move(m.StreamID); old.In(Arriving) {
		s.count(-1, old.Stream)
	}
	if m.In(Arriving) {
		s.count(1, m.Stream)
	}
	s.moves = s.moves.With(pathOf(m.StreamID), m)
}
