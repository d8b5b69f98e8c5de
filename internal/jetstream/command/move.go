package command

// KindMove is the kind of [Move]. Only replicated streams have such records.
const KindMove Kind = 112

// MoveOp is a step of a stream's move to another cluster. The values are stored, and never reused.
type MoveOp uint8

// The steps of a move that the stream's own log orders.
const (
	MoveHalt   MoveOp = 1 // no leader serves the stream, and other commands have no effect
	MoveResume MoveOp = 2 // ends the halt at Index; the move goes on
	MoveGive   MoveOp = 3 // makes the halt at Index final: the other cluster may take the stream
	MoveEnd    MoveOp = 4 // ends the move, unless the stream is given
	MoveLift   MoveOp = 5 // ends any halt, in the cluster that has taken the stream
)

func (op MoveOp) String() string {
	return [...]string{"none", "halt", "resume", "give", "end", "lift"}[op]
}

// Move is one step of the move with this Number.
type Move struct {
	Op     MoveOp
	Number uint64
	Index  uint64 // for MoveResume and MoveGive: the log index of the halt
	Reason string // for MoveEnd: why the move has failed; empty for a cancel
}

// AppendTo appends the record to dst.
func (c *Move) AppendTo(dst []byte) []byte {
	return append(appendUints(append(dst, byte(KindMove), byte(c.Op)), c.Number, c.Index), c.Reason...)
}

// Decode reads a record.
func (c *Move) Decode(b []byte) error {
	r := newReader(b, KindMove)
	*c = Move{Op: MoveOp(r.Byte()), Number: r.Uint(), Index: r.Uint(), Reason: string(r.Rest())}
	if r.Failed() || c.Op < MoveHalt || c.Op > MoveLift {
		return malformed(KindMove)
	}
	return nil
}

// MoveState is what a stream knows of its latest move. It is zero before the first.
type MoveState struct {
	Number uint64 `json:"number"`
	Last   MoveOp `json:"last"`             // the last step that had an effect
	Index  uint64 `json:"index,omitempty"`  // the log index of the last halt
	Halts  int    `json:"halts,omitempty"`  // how often this move has halted the stream
	Reason string `json:"reason,omitempty"` // see Move.Reason
}

// Halted reports whether the stream must not serve.
func (s MoveState) Halted() bool { return s.Last == MoveHalt || s.Last == MoveGive }

// Of returns the state of one move. It has only that number if the move has logged nothing.
func (s MoveState) Of(number uint64) MoveState {
	if s.Number != number {
		return MoveState{Number: number}
	}
	return s
}

// After returns the state after c, which has this log index. A late or repeated command changes nothing.
// So of MoveGive and MoveEnd, the first in the log wins.
func (s MoveState) After(c *Move, index uint64) MoveState {
	next := s.Of(c.Number)
	copying := !s.Halted() && (next.Last == 0 || next.Last == MoveResume)
	undecided := next.Last == MoveHalt
	switch {
	case c.Number < s.Number:
		return s
	case c.Op == MoveHalt && copying:
		next.Index, next.Halts = index, next.Halts+1
	case c.Op == MoveEnd && (copying || undecided):
		next.Reason = c.Reason
	case (c.Op == MoveResume || c.Op == MoveGive) && undecided && c.Index == s.Index:
	case c.Op == MoveLift && s.Halted():
	default:
		return s
	}
	next.Last = c.Op
	return next
}
