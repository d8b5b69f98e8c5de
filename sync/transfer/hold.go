package transfer

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/export"
)

// A hold makes a stream keep an export's messages until the hub has them. The stream's limits may
// still remove them, unless the hold has the rule [command.HoldLimits] or [command.HoldExceeds].
// The exporter advances the hold's position with one log record for many messages (export.Holder).

// holds returns the holds with which a stream must start: one for each export that names it, so
// that it keeps that export's unsent messages.
func (s *Sender) holds(account, stream string) (list []export.Hold) {
	for _, x := range s.exports {
		if x.conf.Stream != stream || x.conf.Results || cmp.Or(x.conf.Account, accounts.Global) != account {
			continue
		}
		c, _ := x.conf.BySubject()
		list = append(list, c.Hold(&export.Location{}))
	}
	return list
}

// holdState records what an exporter last told its stream about the messages to keep for the hub.
type holdState struct {
	holder export.Holder // the stream; nil if it need not be told to keep unsent messages
	hold   export.Hold   // the last rule for keeping unsent messages that was passed to the stream
	at     time.Time     // when that rule was passed to the stream
	later  bool          // a timer for the next update is running
	lazy   bool          // the last update was sent without waiting, so the stream may not have applied it yet
}

// minConfirm is the number of newly acknowledged messages at which the exporter tells the stream at
// once that it may remove them. For fewer, it waits up to twice RetryMin, because each update is a
// write to a disk that may be cheap flash.
const minConfirm = 64

// mayWait reports whether telling the stream that the hub has its messages up to through can be
// deferred. It cannot if the stream refuses new messages when it is full.
func (h *holdState) mayWait(through uint64, now time.Time, most time.Duration) bool {
	return through > h.hold.Through && through-h.hold.Through < minConfirm && now.Sub(h.at) < most &&
		!h.holder.Refuses(h.hold.Rules&command.HoldLimits != 0)
}

// hold makes the stream keep the messages that the hub does not have yet.
func (x *exporter) hold(src export.Source) error {
	h, ok := src.(export.Holder)
	if !ok {
		return nil
	}
	x.holdMu.Lock()
	defer x.holdMu.Unlock()
	c, _ := x.conf.BySubject()
	x.mu.Lock()
	found, through := x.found, x.through
	x.mu.Unlock()
	want, needed := export.HoldOf(h, &c, &found)
	want.Through = through
	have := h.Holds()
	i := slices.IndexFunc(have, func(o export.Hold) bool { return o.To == want.To })
	if i >= 0 { // keep the position that the stream has recorded: a hub had stored everything up to it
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
	x.held = holdState{holder: h, hold: want}
	x.mu.Unlock()
	return nil
}

// outdated reports whether a stream's rule for keeping an export's unsent messages must be updated:
// the stream lacks a rule that it needs, or has one from an earlier configuration.
func outdated(have []export.Hold, want *export.Hold, needed bool) bool {
	for _, h := range have {
		if h.To == want.To {
			return h.Rules != want.Rules || !slices.Equal(h.Subjects, want.Subjects)
		}
	}
	return needed
}

// holdNamed makes a stream that is exported by name keep unsent messages as the current
// configuration says, before the exporter runs. [export.Settle] does that for exports by subject.
func (x *exporter) holdNamed() {
	c, bySubject := x.conf.BySubject()
	if bySubject {
		return
	}
	src, found := x.sender.opts.Sources.Stream(x.conf.Account, x.conf.Stream)
	h, holds := src.(export.Holder)
	if !found || !holds || export.IsImport(src) {
		return
	}
	if want, needed := export.HoldOf(h, &c, &export.Location{}); !outdated(h.Holds(), &want, needed) {
		return
	}
	x.busy <- struct{}{}
	defer func() { <-x.busy }()
	if _, err := x.load(); err != nil { // exporter.follow retries the load later
		x.fail(err)
	}
}

// leave stops exporting a stream whose messages the hub now has completely. The export's new
// messages are in another stream.
func (x *exporter) leave(src export.Source, through uint64) error {
	if err := x.save(false); err != nil { // save the position, because the stream may be offered to a hub again later
		return err
	}
	x.holdMu.Lock()
	defer x.holdMu.Unlock()
	x.mu.Lock()
	h, last := x.held.holder, x.held.hold
	x.held, x.src, x.loaded = holdState{}, nil, false
	if x.checked != nil {
		x.checked[src.UID()] = true
	}
	x.mu.Unlock()
	if h == nil {
		return nil
	}
	last.Through = through
	if err := h.Hold(&last); err != nil || last.Rules&command.HoldFrees != 0 || len(last.Subjects) == 0 {
		return err // a stream created for an export keeps its hold (its record of the hub's position) until it is deleted
	}
	last.Rules = command.HoldEnds
	return h.Hold(&last)
}

// confirm tells the stream how far the hub has its messages, so that it need not keep them any
// longer.
func (x *exporter) confirm() error { return x.updateHold(false) }

// confirmAll tells all exported streams at once how far the hub has their messages, so that they
// can free space. It is called when room is short, and when the sender is closed.
func (s *Sender) confirmAll() {
	for _, x := range s.exports {
		x.pressed.Store(true)
		x.wake.Wake()
		if err := x.updateHold(true); err != nil {
			s.saveSoon() // the saving goroutine retries the update, and reports a failure
		}
	}
}

// updateHold tells the stream how far the hub has its messages. If urgent is set, it returns only
// after the stream has removed the acknowledged messages.
func (x *exporter) updateHold(urgent bool) error {
	x.holdMu.Lock() // serialize updates, so that the position of a previous hub cannot overwrite the lower position of a new one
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
			x.sender.log.Warn("the hub lacks messages that were acknowledged earlier, and this edge no longer has all of them: the hub was restored from a backup, or is a different hub",
				"stream", x.conf.String(), "to", x.conf.To, "hub_has", through, "had", had, "first_here", first)
		}
	}
	tell := h.Confirm
	if back || urgent { // wait, so that the stream removes no more messages that this hub lacks
		tell = h.Hold
	}
	if err := tell(&next); err != nil {
		return err
	}
	x.adviseOnce(src, through)
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.held.holder == h {
		x.held = holdState{holder: h, hold: next, at: now, lazy: !back && !urgent}
	}
	return nil
}

// A work queue keeps its messages for a consumer that may come later, even after the hub has stored
// them. An operator who meant the queue only as a buffer for the export would see it grow without
// explanation, so the edge advises setting outbox.

// adviseFrom is a number of messages. When a work queue without consumers keeps this many that the
// hub has already stored, the edge advises setting outbox.
const adviseFrom = 20

const outboxAdvice = "this work queue has no consumer, so it keeps the messages that the hub has; " +
	"to remove them, set outbox: true in the export, or invite the edge with --outbox"

// advice returns [ExportStatus.Advice] for a stream, given the hub's position.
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
	if x.advice(src, through) != "" {
		if _, logged := x.sender.advised.LoadOrStore(x, true); !logged {
			x.sender.log.Warn(outboxAdvice, "stream", x.conf.String(), "to", x.conf.To)
		}
	}
}
