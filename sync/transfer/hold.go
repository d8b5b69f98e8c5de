package transfer

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/accounts"
	"petiole/internal/jetstream/command"
	"petiole/sync/export"
)

// What the hub has may go here, where the stream is kept for it, and nothing else. The stream
// learns how far the hub is by a record for many messages (export.Holder).

// holds returns what the exports that name a stream ask of it from its beginning on.
func (s *Sender) holds(account, stream string) (list []export.Hold) {
	for _, x := range s.exports {
		if x.conf.Stream != stream || cmp.Or(x.conf.Account, accounts.Global) != account {
			continue
		}
		c, _ := x.conf.Choice()
		list = append(list, c.Hold(&export.Found{}))
	}
	return list
}

// holding is what an exporter has told its stream.
type holding struct {
	holder export.Holder // nil: the stream goes on as if it were not exported
	hold   export.Hold   // as it was told last
	at     time.Time     // when that was
	later  bool          // it will be told more
	lazy   bool          // the stream may not have applied hold yet
}

// fewConfirmed is how many messages are not worth a record of their own. They wait for
// others, for twice as long as an export does after a refusal: each record is a write to a disk
// that may be a cheap one.
const fewConfirmed = 64

// mayWait reports whether the stream need not know yet that the hub has got to through. Where a
// limit refuses messages, it has to.
func (h *holding) mayWait(through uint64, now time.Time, most time.Duration) bool {
	return through > h.hold.Through && through-h.hold.Through < fewConfirmed && now.Sub(h.at) < most &&
		!h.holder.Refuses(h.hold.Rules&command.HoldLimits != 0)
}

// hold has the stream keep what the hub does not have yet.
func (x *exporter) hold(src export.Source) error {
	h, ok := src.(export.Holder)
	if !ok {
		return nil
	}
	x.holdMu.Lock()
	defer x.holdMu.Unlock()
	c, _ := x.conf.Choice()
	x.mu.Lock()
	found, through := x.found, x.through
	x.mu.Unlock()
	want, needed := export.HoldOf(h, &c, &found)
	want.Through = through
	have := h.Holds()
	i := slices.IndexFunc(have, func(o export.Hold) bool { return o.To == want.To })
	if i >= 0 { // what the stream knows was durable at the hub
		want.Through = have[i].Through
	}
	if outdated(have, &want, needed) {
		if err := h.Hold(&want); err != nil {
			return err
		}
	}
	if !needed {
		h = nil
	}
	x.mu.Lock()
	x.held = holding{holder: h, hold: want}
	x.mu.Unlock()
	return nil
}

// outdated reports whether a stream lacks a needed hold, or has one from an earlier configuration.
func outdated(have []export.Hold, want *export.Hold, needed bool) bool {
	for _, h := range have {
		if h.To == want.To {
			return h.Rules != want.Rules || !slices.Equal(h.Subjects, want.Subjects)
		}
	}
	return needed
}

// holdNamed brings the hold of an export by name up to date before the exporter runs.
// [export.Settle] does that for exports by subject.
func (x *exporter) holdNamed() {
	c, bySubject := x.conf.Choice()
	if bySubject {
		return
	}
	src, found := x.sender.opts.Sources.Stream(x.conf.Account, x.conf.Stream)
	h, holds := src.(export.Holder)
	if !found || !holds {
		return
	}
	if want, needed := export.HoldOf(h, &c, &export.Found{}); !outdated(h.Holds(), &want, needed) {
		return
	}
	x.busy <- struct{}{}
	defer func() { <-x.busy }()
	if _, err := x.load(); err != nil { // follow tries again
		x.fail(err)
	}
}

// leave ends the export of a stream of which the hub has got what it lacked: the others are elsewhere.
func (x *exporter) leave(src export.Source, through uint64) error {
	if err := x.save(false); err != nil { // the stream may be offered again
		return err
	}
	x.holdMu.Lock()
	defer x.holdMu.Unlock()
	x.mu.Lock()
	h, last := x.held.holder, x.held.hold
	x.held, x.src, x.loaded = holding{}, nil, false
	if x.checked != nil {
		x.checked[src.UID()] = true
	}
	x.mu.Unlock()
	if h == nil {
		return nil
	}
	last.Through = through
	if err := h.Hold(&last); err != nil || last.Rules&command.HoldFrees != 0 || len(last.Subjects) == 0 {
		return err // what was made for the export goes with it
	}
	last.Rules = command.HoldEnds
	return h.Hold(&last)
}

// confirm tells the stream how far the hub is.
func (x *exporter) confirm() error { return x.tell(false) }

// relieve tells all streams at once how far the hub is, because room is short or the link ends.
func (s *Sender) relieve() {
	for _, x := range s.exports {
		if err := x.tell(true); err != nil {
			s.saveSoon() // the saver tries again, and reports it
		}
	}
}

// tell is confirm. If urgent, it returns when the stream has removed what the hub has.
func (x *exporter) tell(urgent bool) error {
	x.holdMu.Lock() // what one hub has is not to be told after another one has been found to lack it
	defer x.holdMu.Unlock()
	x.mu.Lock()
	h, next, through := x.held.holder, x.held.hold, x.through
	if h == nil || next.Through == through && (!urgent || !x.held.lazy) {
		x.mu.Unlock()
		return nil
	}
	now, most := time.Now(), 2*x.sender.opts.RetryMin
	if !urgent && x.held.mayWait(through, now, most) {
		if !x.held.later {
			x.held.later = true
			time.AfterFunc(most-now.Sub(x.held.at), x.sender.saveSoon)
		}
		x.mu.Unlock()
		return nil
	}
	back, had, src := through < next.Through, next.Through, x.src
	next.Through = through
	x.mu.Unlock()
	if back && src != nil {
		if first := src.DurableState().First; first > through+1 {
			x.sender.log.Warn("the hub lacks messages that a hub had, and some of them are gone here: it was restored from a backup, or is another one",
				"stream", x.conf.String(), "to", x.conf.To, "hub_has", through, "had", had, "first_here", first)
		}
	}
	tell := h.Confirm
	if back || urgent { // nothing more may go that it does not have
		tell = h.Hold
	}
	if err := tell(&next); err != nil {
		return err
	}
	x.adviseOnce(src, through)
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.held.holder == h {
		x.held = holding{holder: h, hold: next, at: now, lazy: !back && !urgent}
	}
	return nil
}

// A work queue keeps its messages for a consumer that may come later, also after their delivery.
// An operator who meant it as an outbox would see it grow without a hint.

// adviseFrom is the number of delivered messages from which such a queue gets advice.
const adviseFrom = 20

const outboxAdvice = "this work queue has no consumer, so it keeps the messages that the hub has; " +
	"to remove them, set outbox: true in the export, or invite the edge with --outbox"

// advice returns [ExportStatus.Advice] for a stream that the hub has through a sequence.
func (x *exporter) advice(src export.Source, through uint64) string {
	h, ok := src.(export.Holder)
	if !ok || x.conf.Outbox || !h.Unconsumed() {
		return ""
	}
	if have := src.DurableState(); have.Msgs < adviseFrom || through+1 < have.First+adviseFrom {
		return ""
	}
	return outboxAdvice
}

// adviseOnce logs the advice when it first applies.
func (x *exporter) adviseOnce(src export.Source, through uint64) {
	if text := x.advice(src, through); text != "" {
		if _, logged := x.sender.advised.LoadOrStore(x, true); !logged {
			x.sender.log.Warn(text, "stream", x.conf.String(), "to", x.conf.To)
		}
	}
}
