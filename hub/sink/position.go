package sink

import (
	"fmt"
	"slices"
	"time"

	"petiole/internal/access/accounts"
	"petiole/internal/fleet"
	"petiole/internal/jetstream/command"
	"petiole/internal/varint"
)

// This file decides how a position moves. It does no I/O.

// State is the part of a position that a destination stores with encoding/json, and never reads.
type State struct {
	Identity string  `json:"identity"`         // of the stream; a recreated stream has another
	Epochs   []byte  `json:"epochs"`           // of the stream; see command.AppendEpochs
	Last     uint64  `json:"last"`             // the stream's last sequence, for nodes without a replica
	Before   holes   `json:"before,omitzero"`  // what the stream lacked already when the sink first started
	Latest   []Event `json:"latest,omitempty"` // the latest event of each kind that fails the check
}

// holes counts the sequences up to Through that have no message.
type holes struct {
	Through uint64 `json:"through"`
	Count   uint64 `json:"count"`
}

// history describes a stream as its leader has it.
type history struct {
	account, stream string
	identity        string
	epochs          []command.Epoch
	last            uint64
	before          holes // when this node first saw the stream
}

func (h *history) has(epoch uint64) bool {
	return slices.ContainsFunc(h.epochs, func(e command.Epoch) bool { return e.ID == epoch })
}

func (p *Position) exists() bool { return p.Stream != "" }

func (p *Position) epochs() []command.Epoch {
	r := varint.NewReader(p.State.Epochs)
	return command.ReadEpochs(&r)
}

// epoch returns the epoch in which the position was committed, or 0.
func (p *Position) epoch() uint64 {
	if list := p.epochs(); len(list) > 0 {
		return list[len(list)-1].ID
	}
	return 0
}

// checkStream returns an error if the position belongs to another stream.
func (p *Position) checkStream(account, stream string) error {
	if !p.exists() || p.Account == text([]byte(account)) && p.Stream == text([]byte(stream)) {
		return nil
	}
	return fmt.Errorf("it has the position of another stream, %s: give each stream a table or a directory of its own", accounts.Label(p.Account, p.Stream))
}

// claim is a node's first commit in an epoch.
type claim struct {
	epoch uint64
	time  time.Time
}

// overwritten reports whether another hub has committed p since the claim. A position from before
// the claim may also have an unknown epoch, if both the hub and the database were restored.
func (c claim) overwritten(p *Position, h *history) bool {
	return p.exists() && h.has(c.epoch) && !h.has(p.epoch()) && !p.Time.Before(c.time)
}

// resume returns the batch that moves p onto the stream's history. It has no rows.
func resume(p Position, h *history, now time.Time) *Batch {
	b := &Batch{Position: p}
	next := &b.Position
	shared, _ := command.Shared(p.epochs(), p.Sequence, h.epochs, h.last)
	switch {
	case !p.exists():
		*next = Position{Token: p.Token, Account: text([]byte(h.account)), Stream: text([]byte(h.stream)), State: State{Before: h.before}}
	case p.State.Identity != h.identity:
		if p.State.Last > p.Sequence {
			b.addGap(gap{p.Sequence + 1, p.State.Last, p.State.Last - p.Sequence}, "the stream was deleted", now)
		}
		b.rewind(0, "the stream was recreated, or is that of another hub", now)
	case shared < p.Sequence:
		b.rewind(shared, "the stream was restored", now)
	}
	next.State.Identity, next.State.Epochs = h.identity, command.AppendEpochs(nil, h.epochs)
	return b
}

// rewind moves the position back to the last sequence that it shares with the stream.
func (b *Batch) rewind(shared uint64, cause string, now time.Time) {
	p := &b.Position
	b.report(Event{Time: now, Kind: Restore, First: shared + 1, Last: p.Sequence, Count: p.Sequence - shared, Text: fmt.Sprintf(
		"%s, so the sink went back from sequence %d to %d; its rows stay, and it skips what edges send again, "+
			"but messages that were stored without origin headers or under another prefix can repeat", cause, p.Sequence, shared)})
	p.Sequence, p.State.Before = shared, holes{}
}

// gap counts the messages between first and last that the sink did not find.
type gap struct{ first, last, count uint64 }

// add includes the sequences from first to last, if there are any. They follow all earlier ones.
func (g *gap) add(first, last uint64) {
	if first > last {
		return
	}
	if g.count == 0 {
		g.first = first
	}
	g.last = last
	g.count += last - first + 1
}

// covers reports whether the holes explain all of g.
func (h holes) covers(g gap) bool { return g.last <= h.Through && g.count <= h.Count }

// addGap counts and records a gap. One that is older than the sink fails no check.
func (b *Batch) addGap(g gap, cause string, now time.Time) {
	e := Event{Time: now, Kind: Gap, First: g.first, Last: g.last, Count: g.count}
	what := fmt.Sprintf("a gap: %s of the messages %d to %d left the stream", fleet.Number(g.count), g.first, g.last)
	b.Position.Missed += g.count
	if before := &b.Position.State.Before; before.covers(g) {
		before.Count -= g.count
		e.Text = what + " before the sink first started"
		b.Events = append(b.Events, e)
		return
	}
	e.Text = what + " before the sink could write them: " + cause
	b.report(e)
}

// report records an event that fails the check. The position keeps it, so all nodes see it, also
// after a restart.
func (b *Batch) report(e Event) {
	state := &b.Position.State
	others := slices.DeleteFunc(slices.Clone(state.Latest), func(old Event) bool { return old.Kind == e.Kind })
	b.Events, state.Latest = append(b.Events, e), append(others, e)
}

// recent returns the events that still fail the check.
func (p *Position) recent(now time.Time) []Event {
	return slices.DeleteFunc(slices.Clone(p.State.Latest), func(e Event) bool { return now.Sub(e.Time) >= eventLifetime })
}

func hasKind(events []Event, kind EventKind) bool {
	return slices.ContainsFunc(events, func(e Event) bool { return e.Kind == kind })
}
