package export

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/exports"
	"petiole/storage"
	"petiole/sync/frame"
)

// Action says how an export resumes.
type Action uint8

// Ways to resume.
const (
	// Start: the hub has nothing of this export. Send all stored messages.
	Start Action = iota + 1
	// Continue: the hub's position is valid. Send the messages after it.
	Continue
	// Renew: edge and hub have diverged. The hub has messages that this stream lacks, or different
	// ones under the same sequences. Send the messages after the last one that both have.
	Renew
)

func (a Action) String() string {
	switch a {
	case Start:
		return "start"
	case Continue:
		return "continue"
	case Renew:
		return "new incarnation"
	}
	return "none"
}

// Decision is the outcome of Resume.
type Decision struct {
	Action Action
	// State replaces the export's state. If Runs is not empty, the caller must record them in the
	// stream and store State durably before it sends anything.
	State State
	Runs  []Run
	// Next is the first sequence to send. Chain is the value of the hash chain just before that
	// sequence.
	Next  uint64
	Chain exportdata.Chain
	// Sent must get the batches of State.Incarnation, and their acknowledgements.
	Sent *exports.Sent
	// Reverted says that the process has gone back without a start. The caller must begin an epoch.
	Reverted bool
	// Unproven is the last sequence whose message the hub may have already, if Action is Renew.
	Unproven uint64
	// Verified is false if the hub's position was accepted only because nothing contradicts it.
	Verified bool
	// Relisted says that State.Repeats was made for this position. Doubtful is then how many other
	// messages the hub may store twice.
	Relisted bool
	Doubtful uint64
	// Reason explains the decision, for the log.
	Reason string
}

// ErrCopied says that a clone of this store is running and exports to the same hub. The caller must
// still record the decision's Runs.
var ErrCopied = errors.New("a copy of this edge's store exports to the hub as well")

// Resume decides where an export continues, from the edge's state, its stream and the hub's
// position (valid if known is set).
//
// Each run of an edge sends under its own number, the incarnation. The hub stores how far each
// incarnation got. The edge stores how far its stream grew in each run, and how much of that was
// acknowledged:
//
//	hub    1000 under a, 1150 under b, 1300 under c
//	edge   1200 stored under a, 990 acknowledged; b and c are not its own
//
// So this store was copied or restored when it held up to 1200, and the hub's messages after 1000
// came from another store. Both agree up to 990, and the chains may prove agreement up to 1000. The
// edge continues there, under a new incarnation. The same rule covers a restart, a move to another
// hub and back, a lost tail, and a restore at either end. It does not need messages that have been
// removed.
//
//	hub's newest incarnation   its position             the edge
//	none                                                sends all it holds
//	of this process            acknowledged, or sent    continues after it
//	of this process            any other                continues where both agree
//	of this store              within what was stored   continues after it
//	of this store              beyond that              continues where both agree
//	of another store                                    continues where both agree
//	another, after one of the current run               stops: a clone is running
//
// Chains decide where incarnations cannot. If all messages of one of the hub's batches are still
// stored here, their chain shows whether they are the same. If nothing proves agreement, the edge
// sends all it holds: a duplicate is better than a loss.
func Resume(st State, src Source, hub frame.Position, known bool) (Decision, error) {
	own, have := ownRuns{}, src.DurableState()
	for _, r := range src.Runs() {
		own[r.Incarnation] = r
		own.ack(r.Incarnation, r.Acked)
	}
	st = st.clone()
	if n := len(st.History); n > 0 {
		own.ack(st.Incarnation, st.History[n-1].Through)
	}
	if !known {
		st.MultiHub = st.MultiHub || len(st.History) > 0
		return own.begin(st, frame.Position{}, Decision{
			Action: Start, Next: min(st.Skip(max(st.Origin, 1)), have.Last+1), Verified: true, Reason: "the hub has no position of this export",
		}), nil
	}
	if own.copied(hub) {
		return Decision{Runs: own.overrun(hub)}, ErrCopied
	}
	a, err := own.agree(&st, have, hub, st.recompute(src))
	if err != nil {
		return Decision{}, err
	}
	d := Decision{Action: Continue, Next: a.through + 1, Verified: !a.doubtful, Reason: "the hub's position is valid"}
	if !a.stands {
		copied := src.Opened() // a store that was put back has only new messages since its start
		if r, mine := own[hub.Incarnation]; mine {
			copied, d.Reverted = min(r.Last, have.Last), r.Last == Running
		}
		if d.Reverted {
			own[hub.Incarnation] = Run{Incarnation: hub.Incarnation, Acked: a.through, Last: a.through}
		}
		d.Next = min(st.Skip(max(d.Next, st.Origin, 1)), have.Last+1)
		if st.Prior == prior(hub) && frame.Generation(st.Incarnation) > frame.Generation(hub.Incarnation) {
			if r := own[st.Incarnation]; !st.Adopted { // the messages that proved its beginning may be gone by now
				d.Next = max(d.Next, min(st.Base, min(r.Last, have.Last)+1))
			}
			d.Reason = "the hub has not seen this incarnation yet"
			return own.begin(st, hub, d), nil
		}
		d.Action, d.Unproven = Renew, min(copied, own.reach(hub))
		d.Reason = fmt.Sprintf("the hub is at %d but agrees with this stream only up to %d: the stream's tail was lost or an older copy restored", hub.Through, d.Next-1)
		st.Regressions++
		return own.begin(st, hub, d), nil
	}
	if n := len(st.History); n > 0 && !st.MultiHub && st.History[n-1].Through > hub.Through {
		d.Reason = fmt.Sprintf("the hub went back from %d to %d", st.History[n-1].Through, hub.Through)
	}
	own.ack(hub.Incarnation, hub.Through)
	if next := min(st.Skip(d.Next), have.Last+1); next > d.Next { // only a new incarnation may leave sequences out
		d.Next, d.Reason = next, fmt.Sprintf("other exports have sent %d to %d", d.Next, next-1)
		return own.begin(st, hub, d), nil
	}
	// A comparison may span many batches, so another hash needs a new incarnation.
	if own[hub.Incarnation].Last != Running || hub.Chain.Hash() != st.Hash {
		return own.begin(st, hub, d), nil
	}
	if st.Incarnation != hub.Incarnation {
		d.Runs = own.list()
		st.Incarnation, st.Base, st.Adopted, st.History = hub.Incarnation, d.Next, true, nil
	}
	st.Base = min(st.Base, d.Next) // a hub restored from a backup may need messages from before the point where this incarnation began
	st.Acknowledge(exportdata.ChainPoint{Through: hub.Through, Chain: hub.Chain})
	d.State, d.Chain, d.Sent = st, hub.Chain, own[hub.Incarnation].Sent
	return d, nil
}

func prior(hub frame.Position) Prior {
	return Prior{hub.Incarnation, exportdata.ChainPoint{Through: hub.Through, Chain: hub.Chain}}
}

// ownRuns holds, by incarnation number, how far this store exported under each incarnation that it
// has used.
type ownRuns map[uint64]Run

// copied reports whether a clone of this store has exported to the hub since this process began to.
// If the edge went on, the two would keep displacing each other. A store restored from a backup
// also finds incarnation numbers of another store at the hub, but only before it has sent anything
// itself.
func (o ownRuns) copied(hub frame.Position) bool {
	if _, mine := o[hub.Incarnation]; mine {
		return false
	}
	return slices.ContainsFunc(hub.Past, func(p frame.IncarnationEnd) bool { return o[p.Incarnation].Sent != nil })
}

// overrun ends the incarnations of this process of which the hub has more than it has acknowledged. The
// supposed clone may be this machine before it was reverted, so the next start must not trust them.
func (o ownRuns) overrun(hub frame.Position) (ended []Run) {
	for _, p := range hub.Past {
		if r := o[p.Incarnation]; r.Last == Running && p.Through > r.Acked {
			r.Last = r.Acked
			ended = append(ended, r)
		}
	}
	return ended
}

// ends returns how far each of the hub's incarnations got, oldest first.
func ends(hub frame.Position) []frame.IncarnationEnd {
	return append(slices.Clip(hub.Past), frame.IncarnationEnd{Incarnation: hub.Incarnation, Through: hub.Through})
}

// reach returns the highest sequence that the hub has passed in or after this store's latest incarnation.
func (o ownRuns) reach(hub frame.Position) (through uint64) {
	for _, end := range slices.Backward(ends(hub)) {
		through = max(through, end.Through)
		if _, mine := o[end.Incarnation]; mine {
			break
		}
	}
	return through
}

// delivered returns how far the ended runs of a store have brought its messages to the hub, even if the
// store never heard of it. That is known only if the export, which began at origin, has left nothing out.
func delivered(runs []Run, hub frame.Position, origin uint64) (through uint64) {
	if hub.Gaps > 0 || hub.Msgs+max(origin, 1) <= hub.Through {
		return 0
	}
	for _, end := range ends(hub) {
		for _, r := range runs {
			if r.Incarnation == end.Incarnation && r.Last != Running && !frame.IsLegacy(r.Incarnation) {
				through = max(through, min(end.Through, r.Last))
			}
		}
	}
	return through
}

// begin sets an incarnation number in d that the hub has not seen. If this process has already
// drawn one for the same hub position, begin reuses it. Otherwise it draws a new one.
func (o ownRuns) begin(st State, hub frame.Position, d Decision) Decision {
	cut := d.Action == Renew
	if cut || len(st.History) > 0 || st.Prior != prior(hub) || o[st.Incarnation].Last != Running {
		d.Runs = o.list()
		if r, mine := o[hub.Incarnation]; mine { // record this incarnation again: a full history drops the entries recorded earliest, and this one is still needed
			d.Runs = append(d.Runs, r)
		}
		last := max(hub.Incarnation, st.Incarnation)
		for n := range o {
			last = max(last, n)
		}
		st.Incarnation = frame.NextIncarnation(last, cut)
		r := Run{Incarnation: st.Incarnation, Last: Running, Sent: new(exports.Sent)}
		if d.Action != Start {
			r.Acked = d.Next - 1
		}
		d.Runs, o[r.Incarnation] = append(d.Runs, r), r
	}
	st.Base, st.Adopted, st.History = d.Next, false, nil
	st.Origin = min(st.Origin, st.Base)
	st.Prior = prior(hub)
	d.State, d.Chain, d.Sent = st, exportdata.Seed(st.UID, st.Incarnation, st.Base), o[st.Incarnation].Sent
	return d
}

// ack records the last sequence that a hub has acknowledged under an incarnation number.
func (o ownRuns) ack(incarnation, through uint64) {
	if r, mine := o[incarnation]; mine {
		r.Acked = max(r.Acked, min(through, r.Last))
		if r.Sent != nil {
			r.Acked = r.Sent.Acknowledge(r.Acked)
		}
		o[incarnation] = r
	}
}

// list returns the entries of o, oldest first.
func (o ownRuns) list() []Run {
	return slices.SortedFunc(maps.Values(o), func(a, b Run) int { return cmp.Compare(a.Incarnation, b.Incarnation) })
}

// agreement says how far a hub and a stream have the same messages.
type agreement struct {
	through  uint64
	stands   bool // the hub has no messages after the sequence through
	doubtful bool // edge and hub are assumed to agree up to the sequence through because nothing contradicts it, but it is not proven
}

// agree finds the last sequence up to which the hub has the messages that this stream holds or once
// held.
func (o ownRuns) agree(st *State, have storage.State, hub frame.Position, re Recompute) (a agreement, err error) {
	last, mine := o[hub.Incarnation]
	if !mine && st.Incarnation == hub.Incarnation {
		// Damage has destroyed the stream's list of incarnations, but the export's state shows that
		// the hub's incarnation is this store's.
		last, mine = Run{Incarnation: hub.Incarnation, Last: have.Last}, true
	}
	running := last.Last == Running
	if running && last.Sent.Has(prior(hub).End) {
		return agreement{through: hub.Through, stands: true}, nil
	}
	// bound is the last sequence at which edge and hub can have the same message. Only acknowledged
	// messages are assumed to be the same without comparing hashes. If a message was unacknowledged
	// when the store was cloned, the clone may have removed it and sent the hub a gap instead.
	bound := have.Last
	match := func(r Run, through uint64) {
		bound = min(r.Last, have.Last)
		a.through = max(a.through, min(through, r.Last, r.Acked))
	}
	for _, p := range hub.Past {
		if r, mine := o[p.Incarnation]; mine {
			match(r, p.Through)
		}
	}
	if mine {
		match(last, hub.Through)
	}
	// Edges of the first version numbered incarnations with a counter, so a clone may have used the
	// same number. Then this store's list of incarnations proves nothing, and neither does an empty
	// list. Only the hash chains can decide.
	blind := frame.IsLegacy(hub.Incarnation) || len(o) == 0
	stands := mine && !running && hub.Through <= last.Last
	if stands && !blind && a.through == hub.Through {
		return agreement{through: hub.Through, stands: true}, nil
	}
	sent := min(delivered(o.list(), hub, st.Origin), have.Last)
	if !mine { // the hub's chain points are another store's: they may extend this, but cannot refute it
		a.through = max(a.through, sent)
	}
	from := a.through
	if blind {
		from = 0
	}
	c, err := compare(hubPoints(st, hub, blind), from, bound, re)
	if err != nil {
		return a, err
	}
	if !c.refuted {
		a.through = max(a.through, sent)
	}
	c.refuted = c.refuted && st.Only == nil // with a subject filter a mismatch proves nothing: the batch may date from an earlier set of subjects
	shown := c.joined
	if blind {
		shown = c.proven
	}
	if stands && !c.refuted {
		return agreement{through: hub.Through, stands: true, doubtful: shown < hub.Through}, nil
	}
	if blind && c.refuted {
		a.through = 0
	}
	a.through = max(a.through, shown)
	a.stands = shown == hub.Through && shown > from
	return a, nil
}

// comparison is the result of comparing a hub's batches with the stored messages.
type comparison struct {
	refuted bool   // one batch differs from the stored messages
	proven  uint64 // end of the last matching batch before any that differs
	joined  uint64 // like the field proven, but stops at the first batch whose hash cannot be recomputed
}

// compare recomputes the hashes of the hub's batches from the stored messages. It checks the
// batches whose last sequence is greater than from and at most bound.
func compare(points []exportdata.ChainPoint, from, bound uint64, re Recompute) (c comparison, err error) {
	c.joined = from
	for i := 1; i < len(points) && !c.refuted; i++ {
		if points[i].Through <= from || points[i].Through > bound {
			continue
		}
		yes, no, err := same(points[i-1], points[i], re)
		if err != nil {
			return c, err
		}
		if yes {
			c.proven = points[i].Through
			if points[i-1].Through <= c.joined {
				c.joined = c.proven
			}
		}
		c.refuted = no
	}
	return c, nil
}

// hubPoints returns the last sequence and hash of each of the hub's latest batches. If the start of
// the hub's incarnation is known, that point comes first. Unless the argument certain is true, an
// incarnation is assumed to start right after the previous one.
func hubPoints(st *State, hub frame.Position, certain bool) []exportdata.ChainPoint {
	points := hub.History
	if n := len(points); n == 0 || points[n-1].Through != hub.Through {
		points = append(append([]exportdata.ChainPoint(nil), points...), exportdata.ChainPoint{Through: hub.Through, Chain: hub.Chain})
	}
	base := uint64(0)
	if st.Incarnation == hub.Incarnation && !st.Adopted {
		base = st.Base
	} else if n := len(hub.Past); n > 0 && !certain {
		base = hub.Past[n-1].Through + 1
	} else if !certain {
		base = st.Origin // the hub lists no earlier incarnation, so this one began at the export's first sequence
	}
	if base == 0 || base > points[0].Through {
		return points
	}
	return append([]exportdata.ChainPoint{{Through: base - 1, Chain: exportdata.Seed(st.UID, hub.Incarnation, base)}}, points...)
}

// Recompute continues the hash chain from the point from over the stored messages up to the
// sequence through. It returns false if some of these messages are no longer stored.
type Recompute func(from exportdata.ChainPoint, through uint64, h exportdata.Hash) (exportdata.Chain, bool, error)

// maxRecompute bounds the messages hashed for one comparison with the hub. It exceeds the size of a
// batch, so a comparison is abandoned only if the nearest known hash is more than one batch away.
const maxRecompute = 1 << 17

// same reports whether hashing the stored messages between two points of the hash chain gives the
// second point's hash. Both results are false if that cannot be checked.
func same(from, to exportdata.ChainPoint, re Recompute) (yes, no bool, err error) {
	if to.Through <= from.Through || to.Through-from.Through > maxRecompute {
		return false, false, nil
	}
	c, whole, err := re(from, to.Through, to.Chain.Hash())
	if err != nil {
		return false, false, fmt.Errorf("recompute the chain of %d to %d: %w", from.Through+1, to.Through, err)
	}
	return whole && c == to.Chain, whole && c != to.Chain, nil
}

// Begin returns the state of a new export, which starts at the stream's first message.
func Begin(uid exportdata.UID, have storage.State) State {
	first := max(have.First, 1)
	return State{UID: uid, Incarnation: 1, Base: first, Origin: first, RunsRecorded: true}
}

// Adopt upgrades an export state written by the first version, which kept no history of
// incarnations in the stream. It derives that history from the state and records it. The caller
// must store the state afterwards.
func Adopt(st *State, src Source) error {
	if st.RunsRecorded {
		return nil
	}
	opened := src.Opened()
	r := Run{Incarnation: st.Incarnation, Acked: max(st.Base, 1) - 1, Last: opened}
	if n := len(st.History); n > 0 {
		r.Acked = st.History[n-1].Through
	}
	list := []Run{r}
	if p := st.Prior.Incarnation; p != 0 && p != st.Incarnation {
		list = append(list, Run{Incarnation: p, Acked: st.Base - 1, Last: min(st.Base-1, opened)})
	}
	if err := src.NoteRuns(list...); err != nil {
		return err
	}
	st.RunsRecorded = true
	return nil
}
