package sink

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/history"
	"petiole/internal/nats/access/accounts"
)

// This file decides how a position moves. It does no I/O.

// State is the part of a position that a destination stores with encoding/json, and need not understand.
type State struct {
	Identity string  `json:"identity"`         // of the stream; a recreated stream has another
	Epochs   []byte  `json:"epochs"`           // of the stream; see command.AppendEpochs
	Last     uint64  `json:"last"`             // the stream's last sequence in those epochs
	Before   holes   `json:"before,omitzero"`  // what the stream lacked already when the sink first started
	Latest   []Event `json:"latest,omitempty"` // the latest event of each kind that fails the check

	Sink string `json:"sink,omitempty"` // the writer's name
	Seen []byte `json:"seen,omitempty"` // the history.Seen of the histories that the sink has left
	// Left is the last of them. A stored position may have only this one.
	Left struct {
		Epochs  []byte `json:"epochs"`
		Through uint64 `json:"through"`
	} `json:"left,omitzero"`
	// Passed is how far the sink had come in a history that it cannot compare with the stream's.
	Passed uint64 `json:"passed,omitzero"`
	// Former is how far the sink had come before its destination was replaced or restored.
	Former uint64 `json:"former,omitzero"`
	// Abandoned counts the sequences over which the sink has gone back. Only the destination has their rows.
	Abandoned uint64 `json:"abandoned,omitzero"`
	// Ousted is the epoch of the last position that the sink has taken over from another history.
	Ousted uint64 `json:"ousted,omitzero"`
	// Sources shows when a source copies messages again.
	Sources sourcePositions `json:"sources,omitempty"`
	// Restored is when the writer's stream last came from a backup.
	Restored time.Time `json:"restored,omitzero"`
	// Rewound is when the sink last went back.
	Rewound time.Time `json:"rewound,omitzero"`
	// Resent is the latest time of a row before a restore that has raised no alarm. A new row up to that time raises it.
	Resent time.Time `json:"resent,omitzero"`
	// ExportsOnly says that only edges filled the stream.
	ExportsOnly bool `json:"exports_only,omitempty"`
	// Periods names the periods that the position covers.
	Periods coverage `json:"periods,omitzero"`
	// Vanished spans the messages that commits have skipped for [Presence.Vanished], until the periods have their gaps.
	Vanished sequences `json:"vanished,omitzero"`

	Control uint64 `json:"control,omitzero"` // schedules and delete markers, which become no rows
	NoEdge  uint64 `json:"no_edge,omitzero"` // exported or copied messages without origin headers
}

// seen returns what the sink has written of the histories that it has left.
func (s *State) seen() history.Seen {
	if len(s.Seen) == 0 {
		return history.DecodeList(s.Left.Epochs).Through(s.Left.Through)
	}
	return history.DecodeSeen(s.Seen)
}

// holes counts the sequences up to Through that have no message.
type holes struct {
	Through uint64 `json:"through"`
	Count   uint64 `json:"count"`
}

// streamView describes a stream as its leader has it.
type streamView struct {
	account, stream string
	identity        string
	epochs          history.List
	last            uint64
	created         time.Time
	restored        time.Time // when it, or this node's store, last came from a backup
	hotRestored     time.Time // likewise, without the backups of a stopped hub
	replicated      bool
	exportsOnly     bool // it has no subjects, and copies no stream
	memo            Memo
	// storedAt returns the timestamp of the last message up to a sequence, or the zero time. It may be nil.
	storedAt func(seq uint64) time.Time
}

// timeOf returns a time before the arrival of all messages after seq, or the zero time.
func (h *streamView) timeOf(seq uint64) time.Time {
	if seq == 0 || h.storedAt == nil {
		return time.Time{}
	}
	return h.storedAt(seq)
}

func (h *streamView) has(epoch uint64) bool { return h.epochs.Index(epoch) >= 0 }

// restoredSince reports whether the stream has come from a backup since the sink's last commit.
func (h *streamView) restoredSince(p *Position, now time.Time) bool {
	if h.replicated && now.Sub(p.Time) <= 2*heartbeat {
		return false // another node has kept writing, and this one has caught up with it
	}
	return h.afterLastCommit(h.restored, p)
}

// movedSince is like restoredSince if each backup was that of a stopped hub, which had all that the stream had stored.
// A replicated stream goes on while one of its nodes is stopped.
func (h *streamView) movedSince(p *Position) bool {
	return !h.replicated && h.afterLastCommit(h.restored, p) && !h.afterLastCommit(h.hotRestored, p)
}

// replacesLost reports whether the stream takes the place of p's stream, which the backup of a restored hub has lacked.
func (h *streamView) replacesLost(p *Position, now time.Time) bool {
	otherStream := p.exists() && p.State.Identity != h.identity
	sawDeletion := h.memo.Deleted.Identity != "" // a backup has no memo, so the deletion came after the restore
	return otherStream && !sawDeletion && h.restoredSince(p, now) && h.created.After(h.restored)
}

// periodsCover reports whether the periods show all that a restore has taken from p's stream.
func (h *streamView) periodsCover(p *Position, now time.Time) bool {
	if !h.exportsOnly || !p.State.Periods.Whole {
		return false
	}
	return p.State.Identity == h.identity || (p.State.ExportsOnly && h.replacesLost(p, now))
}

func (h *streamView) afterLastCommit(t time.Time, p *Position) bool {
	return t.After(p.Time) && t.After(h.memo.Committed)
}

func (p *Position) exists() bool { return p.Stream != "" }

func (p *Position) rows() uint64 { return p.Written + p.Raw }

func (p *Position) epochs() history.List { return history.DecodeList(p.State.Epochs) }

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
	other := p.Stream
	if p.Account != text([]byte(account)) {
		other += " of account " + cmp.Or(p.Account, accounts.Global)
	}
	return fmt.Errorf("the destination holds the rows of another stream, %s: give each stream a table or a directory of its own", other)
}

// checkSink returns an error if a sink of another name keeps committing. A renamed sink's last commit
// precedes the start of its successor.
func (p *Position) checkSink(name string, started, now time.Time) error {
	otherSink := p.exists() && p.State.Sink != text([]byte(name))
	stillCommits := p.Time.After(started) && now.Sub(p.Time) <= 2*heartbeat
	if !otherSink || !stillCommits {
		return nil
	}
	return fmt.Errorf("sink %q writes there too: give each sink a table or a directory of its own", p.State.Sink)
}

// claim is a node's first commit in an epoch.
type claim struct {
	epoch uint64
	time  time.Time
}

// overwritten reports whether this hub must give way to another, which has committed p since the claim.
// A position from before the claim may also have an unknown epoch, if both the hub and the database
// were restored.
//
// A running hub never gives way to a restored copy of itself. The copy may know all epochs of its original.
// Then only [State.Ousted] shows it that the original has taken the position back.
func (c claim) overwritten(p *Position, h *streamView) bool {
	if !p.exists() || !h.has(c.epoch) || p.Time.Before(c.time) {
		return false
	}
	if h.has(p.epoch()) {
		return h.has(p.State.Ousted)
	}
	restoredLater := p.State.Identity == h.identity && p.State.Restored.After(h.restored)
	return !restoredLater && !slices.Contains(p.epochs(), h.epochs[len(h.epochs)-1])
}

// resume returns the batch that moves p onto the stream's history. It has no rows.
func resume(p Position, h *streamView, now time.Time) *Batch {
	b := &Batch{Position: p}
	next := &b.Position
	last := max(p.State.Last, p.Sequence)
	common := history.Shared(p.epochs().Through(last), h.epochs, h.last)
	shared := common.Through
	gone := h.memo.Deleted
	var unread gap
	cause := "the stream was deleted"
	switch {
	case !p.exists():
		*next = Position{
			Token:   p.Token,
			Account: text([]byte(h.account)),
			Stream:  text([]byte(h.stream)),
			State:   State{Before: h.memo.Before},
		}
		unread = gone.after(0)
	case p.State.Identity != h.identity:
		if gone.Identity != p.State.Identity {
			gone = deleted{}
		}
		gone.Last = max(gone.Last, last)
		unread = gone.after(p.Sequence)
		why := "the stream was recreated, or is that of another hub"
		if h.replacesLost(&p, now) {
			cause = "the hub was restored"
			why = "the hub was restored from a backup that lacks the stream"
		}
		b.rewind(0, time.Time{}, why, now)
	case shared < last:
		cause = "the stream was restored"
		unread.add(max(shared, p.Sequence)+1, last)
		if shared < p.Sequence {
			b.rewind(shared, h.timeOf(shared), cause, now)
		}
	case h.movedSince(&p):
		b.Events = append(b.Events, Event{Time: now, Kind: Moved, Text: "the hub was restored from a backup made while it was stopped, and the sink goes on where it was; " +
			"nothing is missing, unless the old hub took messages after that backup while its sink was off or failing"})
	case h.restoredSince(&p, now):
		b.Report(Event{Time: now, Kind: PossibleGap, Text: "a possible gap: the stream was restored from a backup, and any messages that it took after that backup have no rows; " + checkResent})
	}
	b.addPossibleGap(unread, cause+" before the sink had written", checkResent, now)
	if h.periodsCover(&p, now) {
		b.excuse(PossibleGap, p.recent(now))
		if hasKind(b.Events, Restore) && !fails(p.recent(now), Restore) {
			next.State.soften(Restore, "")
			next.State.Resent = fleet.Later(p.State.Resent, cmp.Or(p.Latest, p.Time))
		}
	}
	if !common.Related && len(h.epochs) > 0 { // what precedes the first epoch may come from a backup
		next.State.Passed = min(p.Sequence, h.epochs[0].Last)
	}
	if p.Time.Before(h.memo.Committed) {
		next.State.Former = h.memo.Sequence
		b.addAbandoned(h.memo.Abandoned, now)
	}
	b.addRollback(&p, h, now)
	if !h.has(p.epoch()) {
		next.State.Ousted = p.epoch()
	} else if h.has(p.State.Ousted) {
		next.State.Ousted = 0
	}
	written := history.Shared(p.State.seen(), h.epochs, h.last) // a history may come back, as after a trial of a backup
	next.Sequence = max(next.Sequence, written.Through)
	next.State.Seen = next.State.seen().Within(h.epochs, next.Sequence).AppendTo(nil)
	next.State.Identity = h.identity
	next.State.Epochs = command.AppendEpochs(nil, h.epochs)
	next.State.Last = next.Sequence
	next.State.Sink = text([]byte(h.memo.Name))
	next.State.Restored = h.restored
	return b
}

// addRollback reports that a table may have lost what people have changed since p. A restored hub has no memo,
// so it can only tell whether the database has stayed as it was.
func (b *Batch) addRollback(p *Position, h *streamView, now time.Time) {
	const repeat = "repeat the corrections, voids and erasures that you have made since %s"
	switch since := p.Time.UTC().Format(time.RFC3339); {
	case !p.exists() || !p.Remembers:
	case h.memo.Committed.Sub(p.Time) > time.Microsecond: // the table rounds the time
		b.Report(Event{Time: now, Kind: Rollback, Text: fmt.Sprintf("the database was restored: "+repeat, since)})
	case p.Reloaded && h.restoredSince(p, now) && !hasKind(b.Events, Moved):
		b.Report(Event{Time: now, Kind: Rollback, Text: fmt.Sprintf("the hub was restored; if the database was too, "+repeat, since)})
	}
}

// excuse keeps the batch's events of a kind from failing the check. before has the events that failed it earlier.
func (b *Batch) excuse(kind EventKind, before []Event) {
	others := slices.DeleteFunc(slices.Clone(b.Position.State.Latest), func(e Event) bool { return e.Kind == kind })
	b.Position.State.Latest = append(others, slices.DeleteFunc(before, func(e Event) bool { return e.Kind != kind })...)
}

// addAbandoned reports the rows that a restored destination has lost, and that the stream cannot refill.
// known is [State.Abandoned] of the newest position that this node has seen.
func (b *Batch) addAbandoned(known uint64, now time.Time) {
	state := &b.Position.State
	if known <= state.Abandoned {
		return
	}
	n := known - state.Abandoned
	state.Abandoned = known
	b.Report(Event{
		Time:  now,
		Kind:  PossibleGap,
		Count: n,
		Text: fmt.Sprintf(
			"a possible gap: the destination was restored or replaced, and may lack rows (up to %s) that the sink cannot write again, because the stream was restored or recreated too; "+
				"unless edges have sent them again, copy them from a later backup, or from the former table or directory", fleet.Number(n)),
	})
}

// after returns the messages of the deleted streams that follow a sequence of the first.
func (d deleted) after(written uint64) (g gap) {
	g.add(max(written, d.Unused)+1, d.Last)
	if d.Later > 0 {
		g = gap{1, d.Last + d.Later, g.count + d.Later} // as if they were one stream
	}
	return g
}

// checkResent is the remedy for messages that the stream has lost before they became rows.
const checkResent = "edges send again what they still keep, and `hub edges` counts the rest as lost; clients of the hub must publish theirs again"

// canRepeat names the messages whose ID changes when they come again.
const canRepeat = "look for double rows only among those without an edge's name, those of counters, and those whose prefix, subject transform or edge's name has changed"

// canReturn warns that a message which comes again gets a row if it has none. since may be zero.
func canReturn(since, until time.Time) string {
	end := until.Add(time.Second).UTC().Format(time.RFC3339) // the format rounds down
	period := "before " + end
	if !since.IsZero() && !since.After(until) {
		period = "between " + since.UTC().Format(time.RFC3339) + " and " + end
	}
	return "rows that you have deleted can come back if their messages first reached the hub " + period + ", so delete those again"
}

// rewind moves the position back to the last sequence that it shares with the stream. since is that message's time.
func (b *Batch) rewind(shared uint64, since time.Time, cause string, now time.Time) {
	p := &b.Position
	b.Report(Event{
		Time:  now,
		Kind:  Restore,
		First: shared + 1,
		Last:  p.Sequence,
		Count: p.Sequence - shared,
		Text: fmt.Sprintf(
			"%s, so the sink went back from sequence %d to %d; all rows stay, and what edges send again gets no second row; %s; %s",
			cause, p.Sequence, shared, canReturn(since, p.Time), canRepeat),
	})
	p.State.Former = min(p.State.Former, shared)
	p.State.Abandoned += p.Sequence - shared
	p.State.Rewound = now
	p.State.Sources = p.State.Sources.rewound()
	p.State.Seen = p.State.seen().With(p.epochs().Through(p.Sequence)).AppendTo(nil)
	p.State.Left.Epochs, p.State.Left.Through = p.State.Epochs, p.Sequence
	p.Sequence = shared
	p.State.Before = holes{}
	p.State.Passed = min(p.State.Passed, shared)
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

// include adds one sequence, which may precede others.
func (g *gap) include(seq uint64) {
	*g = gap{min(cmp.Or(g.first, seq), seq), max(g.last, seq), g.count + 1}
}

// split returns the part of g that the holes explain, and the rest.
func (h holes) split(g gap) (old, rest gap) {
	if h.Count == 0 || g.count == 0 || g.first > h.Through {
		return gap{}, g
	}
	last := min(g.last, h.Through)
	span := last - g.first + 1
	old = gap{g.first, last, min(h.Count, g.count, span)}
	rest = gap{g.first, g.last, g.count - old.count}
	if old.count == span {
		rest.first = last + 1
	}
	return old, rest
}

// event describes g. Its text names the messages between before and after.
func (g gap) event(kind EventKind, before, after string, now time.Time) Event {
	e := Event{Time: now, Kind: kind, First: g.first, Last: g.last, Count: g.count}
	e.Text = before + e.Messages() + after
	return e
}

// The remedies for a gap.
const (
	raiseLimits  = "unless a purge, a deletion or damage was the cause, raise the stream's limits"
	resendErased = "first let the edges send what they have kept, as `hub reconcile` says; the sales return with their personal data, so repeat the erasure afterwards"
)

// addGap counts and records a gap. The part that is older than the sink fails no check.
// erased says that the table has lost the records of an erasure, which may have removed the messages.
func (b *Batch) addGap(g gap, erased bool, now time.Time) {
	p := &b.Position
	p.Missed += g.count
	old, rest := p.State.Before.split(g)
	if old.count > 0 {
		p.State.Before.Count -= old.count
		b.Events = append(b.Events, old.event(Gap, "a gap: ", " left the stream before the sink first started, and got no row; there is nothing to do", now))
	}
	switch {
	case rest.count == 0:
	case erased:
		b.Report(rest.event(Gap, "a gap: ", " left the stream, probably through an erasure that the table has lost: "+resendErased, now))
	case rest.last <= p.State.Former:
		b.Report(rest.event(Gap, "a gap: ", " left the stream, so the sink cannot refill the restored or replaced destination: look for the rows in the former table or directory", now))
	default:
		b.Report(rest.event(Gap, "a gap: ", " left the stream too early for the sink, and got no row: "+raiseLimits, now))
	}
}

// addPossibleGap records g, unless it is empty. Its messages complete the sentence what.
func (b *Batch) addPossibleGap(g gap, what, remedy string, now time.Time) {
	if g.count > 0 {
		b.Report(g.event(PossibleGap, "a possible gap: "+what+" ", "; "+remedy, now))
	}
}

// Report records an event that fails the check. The position keeps it, so all nodes see it, also
// after a restart. There it includes the count of the event that it replaces.
func (b *Batch) Report(e Event) {
	b.Events = append(slices.Clip(b.Events), e)
	b.raise(e)
}

// raise is like [Batch.Report] for an event that the destination has recorded before.
func (b *Batch) raise(e Event) {
	if e.Kind == Gap || e.Kind == Missing {
		b.Position.State.Periods.lose(loss{e.Time, e.Count, e.Kind == Missing})
	}
	var latest []Event
	for _, old := range b.Position.recent(e.Time) {
		if old.Kind != e.Kind {
			latest = append(latest, old)
		} else if old.Count > 0 && !old.Note && e.Kind != Restore && e.Kind != Lacking {
			e.Count += old.Count
			e.Text += fmt.Sprintf(" (%s messages in all, with earlier cases)", fleet.Number(e.Count))
		}
	}
	latest = append(latest, e)
	b.Position.State.Latest = latest
}

// soften turns the latest event of a kind into a note, whose text begins with prefix.
func (s *State) soften(kind EventKind, prefix string) {
	s.Latest = slices.Clone(s.Latest)
	for i := range s.Latest {
		if e := &s.Latest[i]; e.Kind == kind && !e.Note {
			e.Note, e.Text = true, prefix+e.Text
		}
	}
}

// endAlarms softens the alarms whose last gaps have been filled or closed.
func (s *State) endAlarms(before, after Periods) {
	for kind, cause := range map[EventKind]completeness.Cause{Gap: completeness.SinkGap, Missing: completeness.SinkMissing, Lacking: completeness.SinkMissing} {
		if fails(s.Latest, kind) && before.hasGap(cause) && !after.hasGap(cause) {
			s.soften(kind, "since filled or closed: ")
		}
	}
}

// fails reports whether one of the events has that kind, and fails the check.
func fails(events []Event, kind EventKind) bool {
	return slices.ContainsFunc(events, func(e Event) bool { return e.Kind == kind && !e.Note })
}

// recent returns the events that the status still shows.
func (p *Position) recent(now time.Time) []Event {
	return slices.DeleteFunc(slices.Clone(p.State.Latest), func(e Event) bool { return now.Sub(e.Time) >= eventLifetime })
}

func hasKind(events []Event, kind EventKind) bool {
	return slices.ContainsFunc(events, func(e Event) bool { return e.Kind == kind })
}
