// Package handover decides the next step of a stream's move to another cluster. It has no goroutine, lock or
// clock. Package mover collects the facts at the stream's leader, and takes the steps.
//
//	Prepare ─► (copy) ─► Halt ─► Give ─► Take ─► (the source removes its replicas)
//	             ▲ │      │ │
//	             └─┼Resume┘ │
//	               └────────┴─► End ─► Stay ─► (the target removes its copies)
//
// Safety rests on stored state alone. Facts may be outdated, because [command.MoveState.After] and the meta
// states ignore a step that comes late.
package handover

import (
	"fmt"
	"slices"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/storage/replication"
)

const (
	// MaxLag is how far each copy may be behind when the stream halts.
	MaxLag = time.Second
	// MaxHalt is how long a halt waits for the copies.
	MaxHalt = 2 * time.Second
	// MaxHalts and MaxOutruns are the numbers of failed halts and of useless snapshots that end a move.
	MaxHalts, MaxOutruns = 5, 3
)

// Facts is what the stream's leader knows.
type Facts struct {
	Accepted bool              // the source's meta state has the target's nodes
	Listed   bool              // the target announces the stream under this move's number
	Stream   command.MoveState // of this move; read after Listed
	Age      time.Duration     // how long this leader has seen Stream unchanged
	Copies   []Copy            // one for each of the target's nodes
}

// Copy is the state of the copy on one of the target's nodes.
type Copy struct {
	Node      string
	Following bool          // it is connected, and has had all entries at some time
	Lag       time.Duration // how long ago that was
	Saved     uint64        // the index that survives a power cut
	Outruns   int
	Refusal   string // why the node will never have the copy, with the remedy
}

// Action is a kind of step.
type Action string

// The actions.
const (
	Wait    Action = "wait"
	Prepare Action = "prepare" // ask the target to choose nodes
	Commit  Action = "commit"  // commit the command in the stream's log
	Take    Action = "take"    // tell the target to take the stream, and leave once it serves
	Stay    Action = "stay"    // record in the meta state that the move has ended
	Fence   Action = "fence"   // the target has a stream that this log has not given: it was restored
)

// Next returns the next step. The command is set for [Commit].
func Next(f *Facts) (Action, command.Move) {
	s := f.Stream
	commit := func(op command.MoveOp, reason string) (Action, command.Move) {
		return Commit, command.Move{Op: op, Number: s.Number, Index: s.Index, Reason: reason}
	}
	action := Wait
	switch failure := f.failure(); {
	case !f.Accepted:
		action = Prepare
	case s.Last == command.MoveGive:
		action = Take // no timeout ends this, because the target may serve already
	case s.Last == command.MoveEnd:
		action = Stay
	case f.Listed:
		action = Fence
	case failure != "":
		return commit(command.MoveEnd, failure)
	case s.Halted() && f.all(func(c Copy) bool { return c.Saved == s.Index }):
		return commit(command.MoveGive, "")
	case s.Halted() && f.Age >= MaxHalt:
		return commit(command.MoveResume, "")
	case !s.Halted() && f.Age >= rest(s.Halts) && f.all(func(c Copy) bool { return c.Following && c.Lag <= MaxLag }):
		return commit(command.MoveHalt, "")
	}
	return action, command.Move{}
}

func (f *Facts) all(ok func(Copy) bool) bool {
	return len(f.Copies) > 0 && !slices.ContainsFunc(f.Copies, func(c Copy) bool { return !ok(c) })
}

// rest returns how long the stream serves after n failed halts.
func rest(n int) time.Duration { return time.Duration(n) * 2 * MaxHalt }

// failure returns why the move must end, or "".
func (f *Facts) failure() string {
	for _, c := range f.Copies {
		switch {
		case c.Refusal != "":
			return fmt.Sprintf("node %s refuses its copy: %s", c.Node, c.Refusal)
		case c.Outruns >= MaxOutruns:
			return fmt.Sprintf("its writes have outrun %d snapshots for node %s; move it at a quieter time, or over a faster line", MaxOutruns, c.Node)
		}
	}
	if s := f.Stream; s.Halts >= MaxHalts && !s.Halted() {
		return fmt.Sprintf("the copies were not complete within %v in %d attempts; check the disks of the new nodes and the network", MaxHalt, MaxHalts)
	}
	return ""
}

// Sendable returns those committed entries that a copy may get: none beyond a standing halt, because the
// target's group begins there. s must be read after the entries.
func Sendable(entries []replication.Entry, s command.MoveState) []replication.Entry {
	if i := slices.IndexFunc(entries, func(e replication.Entry) bool { return e.Index > s.Index }); s.Halted() && i >= 0 {
		return entries[:i]
	}
	return entries
}
