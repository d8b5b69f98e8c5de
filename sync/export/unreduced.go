package export

import (
	"log/slog"
	"slices"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/unstored"
	"petiole/internal/jetstream"
)

// An unreduced export sends a rule's readings to the stream that `raw_to` names. It is an ordinary export, with its
// own hold, state, ledger and marks. But it has no capture stream: its hold is on that of the rule.

// capturer returns the export whose capture stream stores the messages of c.
func (s locator) capturer(c *SubjectExport) *SubjectExport {
	i := slices.IndexFunc(s.choices, func(o SubjectExport) bool { return o.RawTo == c.To && o.account() == c.account() })
	if i < 0 {
		return c
	}
	return &s.choices[i]
}

// firstHolds returns the holds with which the capture stream of c is created.
func (s locator) firstHolds(c *SubjectExport) (holds []Hold) {
	for i := range s.choices {
		if o := &s.choices[i]; o.Unreduced && s.capturer(o).To == c.To && o.account() == c.account() {
			holds = append(holds, o.Hold(&Location{}))
		}
	}
	return append(holds, c.Hold(&Location{}))
}

// isUnreducedHold reports whether h is the hold of an unreduced export on the capture stream that its rule fills.
func isUnreducedHold(st *jetstream.Stream, h *Hold) bool {
	return plan.IsRawRow(captureOf(st)) && h.To != captureOf(st) && len(h.Subjects) == 0
}

// unreducedStart returns the sequence after which an unreduced export begins in the capture stream of a rule that
// has run without it. A new one leaves out the kept readings, because subscribers would take them for news.
func (s locator) unreducedStart(st *jetstream.Stream, to string) uint64 {
	states := Meta(s.e.Meta()).(meta)
	defer states.Close() // nothing was written lazily, so an error of Close does not matter
	start := st.State().Last
	if state, known := formerState(states, st.UID(), to); known { // the hub's position makes it continue
		return min(start, state.Acknowledged())
	}
	for _, h := range st.Holds() {
		if isUnreducedHold(st, &h) { // raw_to has changed, and the backlog follows
			start = min(start, h.Through)
		}
	}
	return start
}

// releaseUnreduced ends the holds of the unreduced exports that a rule has lost. Its capture stream stays, and they
// would keep all later readings.
func (s locator) releaseUnreduced(st *jetstream.Stream, log *slog.Logger) {
	for _, h := range st.Holds() {
		stays := func(c SubjectExport) bool {
			return c.account() == st.Account() && c.To == captureOf(st) && c.RawTo == h.To
		}
		if isUnreducedHold(st, &h) && !slices.ContainsFunc(s.choices, stays) {
			s.releaseHold(st, h, log)
		}
	}
}

// sealUnreduced keeps a closed capture stream from opening again while it has the backlog of an unreduced export.
// Its new messages would be sent together with that backlog, and so out of order.
func (s locator) sealUnreduced(st *jetstream.Stream, log *slog.Logger) {
	for _, h := range st.Holds() {
		unreduced := func(c SubjectExport) bool { return c.Unreduced && c.To == h.To && c.account() == st.Account() }
		concerned := isUnreducedHold(st, &h) || slices.ContainsFunc(s.choices, unreduced)
		if !concerned || !closed(st) || !s.unsent(st, &h) {
			continue
		}
		if err := s.markHandedOver(st); err != nil {
			log.Warn("a further edit of the export may change the order of its waiting messages", "stream", label(st), "to", h.To, "err", err)
		}
	}
}

// leftOut describes the readings in a rule's capture stream that precede its unreduced export.
func (x *Ledger) leftOut(src Source) (n unstored.TimedCount) {
	t := tally(src, x.record.To, 0, true)
	if before := max(t.Hold.Through, max(t.State.First, 1)-1); before > x.sentOf(src) {
		n.Uncounted, n.Last = 1, x.all.wallTime(time.Unix(0, t.State.LastTime))
		n.First = x.all.wallTime(src.(described).Created())
	}
	return n
}
