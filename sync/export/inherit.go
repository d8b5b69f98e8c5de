package export

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

// When exports are renamed or merged, the unsent messages of a removed export pass to the exports
// that now list its subjects (its heirs). No message is copied. A hold is a stream's rule to keep
// an export's unsent messages. Each heir gets a hold on the old stream that starts where the
// removed export stopped, and sends that stream's messages first. The old hold remains for the
// subjects that no export lists, so that their messages stay and are reported as waiting.

// handedOver is a suffix that marks a capture stream (one created for an export) whose unsent
// messages have passed to other exports. It is appended to the hub stream's name in the stream's
// metadata. No real stream name ends with it, so no export reuses the stream for new messages.
const handedOver = "."

// captureOf returns the hub stream of the export for which the edge created st. It returns "" if st
// was not created for an export.
func captureOf(st *jetstream.Stream) string { return st.Config().Metadata[jetstream.MetaExport] }

// closed reports whether st was created for an export and no longer accepts messages.
func closed(st *jetstream.Stream) bool {
	return captureOf(st) != "" && slices.Equal(st.Config().Subjects, jetstream.NoSubjects(st.Name()))
}

// closeCapture makes a stream that was created for an export stop accepting messages. It also drops
// its duplicate window.
func (s locator) closeCapture(st *jetstream.Stream) error {
	none := subject.SetOf(jetstream.NoSubjects(st.Name())...)
	if cfg := st.SharedConfig(); cfg.Intake().Equal(subject.Set{}) && cfg.BoundedWindow() == 0 {
		return nil
	}
	err := s.edit.Update(st, func(cfg *api.StreamConfig) {
		cfg.SetIntake(none)
		cfg.SetBoundedWindow(0)
	})
	if err != nil {
		return fmt.Errorf("cannot close capture stream %s: %w", st.Name(), err)
	}
	return nil
}

// tidy cleans up a stream that was created for an export and no longer accepts messages. It lets
// the stream remove the messages that the hub has, and deletes the stream if it is then empty.
func (s locator) tidy(st *jetstream.Stream) (deleted bool, err error) {
	last := st.State().Last
	for _, h := range st.Holds() {
		if n, _ := st.Pending(h.Subjects, h.Through); n == 0 && h.Through < last && len(h.Subjects) > 0 {
			h.Through = last // this export has nothing left to send here: the remaining messages are on other exports' subjects
			err = errors.Join(err, s.edit.Hold(st, &h))
		}
	}
	if err != nil || st.State().Msgs > 0 {
		return false, err
	}
	return s.edit.Discard(st)
}

// gone reports whether the export for which h keeps messages is no longer configured.
func (s locator) gone(st *jetstream.Stream, h *Hold) bool {
	return !s.claimed(st.Account())(h.To) && !s.named(st.Account(), st.Name(), h.To)
}

// acknowledged returns the last sequence that the hub acknowledged, according to the export's
// stored state.
func acknowledged(states StateStore, st *jetstream.Stream, to string) uint64 {
	state, ok := formerState(states, st.UID(), to)
	if !ok || len(state.History) == 0 {
		return 0
	}
	return state.Acknowledged()
}

// rejoin makes an export that returns to a stream begin after through, as a new export does. Its
// old position at the hub would make it repeat what other exports have sent since. Call it before
// the export gets its hold, and while no exporter runs.
func rejoin(states StateStore, st *jetstream.Stream, to string, through uint64, log *slog.Logger) {
	state, known := formerState(states, st.UID(), to)
	have := st.DurableState()
	if _, held := holdFor(st, to); held || !known || through < have.First {
		return
	}
	if !state.cede(deliveredBefore(states, st, to), min(through, have.Last)) {
		return
	}
	noted := noteReduced(states, st, to, state.Ceded, log)
	if err := errors.Join(noted, states.Put(Key(st.UID(), to), state.Encode())); err != nil {
		log.Warn("messages that the hub has may be sent again", "stream", label(st), "to", to, "err", err)
	}
}

// yields reports whether the hold h keeps messages on subjects that have been removed from its
// export's configuration.
func (s locator) yields(st *jetstream.Stream, h *Hold) bool {
	i := slices.IndexFunc(s.choices, func(c SubjectExport) bool { return c.To == h.To && c.account() == st.Account() })
	if i < 0 || s.named(st.Account(), st.Name(), h.To) {
		return s.gone(st, h)
	}
	whole := len(h.Subjects) == 0 && captureOf(st) == ""
	dropped := func(subj string) bool { return !s.choices[i].Set().Covers(subject.SetOf(subj)) }
	return whole || slices.ContainsFunc(h.Subjects, dropped)
}

// catchUp updates the holds (the rules that keep unsent messages) of exports that have given up
// subjects. It advances each to the last sequence that the hub acknowledged. Exporters update their
// holds with a delay, so the export that takes the subjects over would otherwise resend messages
// that the hub already has.
func (s locator) catchUp(st *jetstream.Stream, states StateStore, log *slog.Logger) {
	for _, h := range st.Holds() {
		if !s.yields(st, &h) && len(s.rulesIn(st, &h)) == 0 {
			continue
		}
		if through := min(acknowledged(states, st, h.To), st.State().Last); through > h.Through {
			h.Through = through
			if err := s.edit.Hold(st, &h); err != nil {
				log.Warn("messages that the hub has may be sent again", "stream", label(st), "to", h.To, "err", err)
			}
		}
	}
}

// inherited returns the sequence after which a new export of some subjects starts in a stream. If
// former exports covered all these subjects, it starts at their first unsent message. Otherwise it
// starts at the stream's first message.
func (s locator) inherited(st *jetstream.Stream, subjects []string) uint64 {
	start := max(st.State().First, 1) - 1
	if len(subjects) == 0 {
		return start
	}
	holds := slices.DeleteFunc(st.Holds(), func(h Hold) bool { return !s.yields(st, &h) })
	through := st.State().Last
	for _, subj := range subjects {
		i := slices.IndexFunc(holds, func(h Hold) bool { return len(h.Subjects) == 0 || subject.Within(subj, h.Subjects) })
		if i < 0 {
			return start
		}
		if n, first := st.Pending([]string{subj}, holds[i].Through); n > 0 { // start at the first unsent message: the position of an export with little traffic may be far before it
			through = min(through, max(first.Seq, holds[i].Through+1)-1) // first.Seq is 0 if the message could not be read; max then falls back to the former export's position
		}
	}
	return max(start, through)
}

// inherit makes clients' streams keep unsent messages for new exports, and for subjects added to
// exports. It must run before subjects are removed from other exports' holds. That removal would
// erase how far those subjects were sent, and let the stream drop their unsent messages.
func (s locator) inherit(p Placer, states StateStore, log *slog.Logger) {
	for i := range s.choices {
		c := &s.choices[i]
		streams := locals(s.edit, c.account())
		for _, of := range split(c.Set(), streams) {
			if st, ok := s.e.StreamOf(c.account(), of.stream); ok {
				if h, held := holdFor(st, c.To); !held || !s.yields(st, &h) {
					if !held {
						rejoin(states, st, c.To, s.inherited(st, of.subjects), log)
					}
					_, _ = s.place(p, c, of, streams) // ignore the error: settle makes the same call later, and logs a failure
				}
			}
		}
	}
}

// InheritBacklog passes the unsent messages of a removed export to a new export that names the same
// work-queue or interest stream. Call it before [Settle], which would let the stream drop those
// messages.
func InheritBacklog(e *jetstream.Engine, stream string, c *SubjectExport, choices []SubjectExport, named Named, log *slog.Logger) {
	s := locator{engine{e}, engineEditor{e}, choices, named}
	st, ok := e.StreamOf(c.account(), stream)
	if !ok || !st.Keeps() {
		return
	}
	if _, held := holdFor(st, c.To); held {
		return
	}
	states := Meta(e.Meta()).(meta)
	defer states.Close() // nothing was written lazily, so an error of Close does not matter
	s.catchUp(st, states, log)
	want := c.Hold(&Location{})
	want.Through = s.inherited(st, []string{">"})
	rejoin(states, st, c.To, want.Through, log)
	if err := s.edit.Hold(st, &want); err != nil { // this failure is not fatal: the exporter sets the hold again when it starts
		log.Warn("a stream does not keep messages for its export yet", "err", err)
	}
}

// handOver passes the unsent messages in a retired capture stream to the exports that now
// list their subjects. It returns the number of messages that no export takes over.
func (s locator) handOver(st *jetstream.Stream, states StateStore, log *slog.Logger) (stranded uint64, _ error) {
	holds := st.Holds() // an heir of several begins at the earliest backlog, and rejoin records only its first
	slices.SortStableFunc(holds, func(a, b Hold) int { return cmp.Compare(a.Through, b.Through) })
	for _, old := range holds {
		gone := s.gone(st, &old)
		heirs := s.choices
		if !gone {
			heirs = s.rulesIn(st, &old)
		}
		if err := s.passBacklog(st, &old, heirs, states, log); err != nil {
			return stranded, err
		}
		if gone && old.Rules != command.HoldEnds {
			n, _ := st.Pending(old.Subjects, old.Through)
			stranded += n
		}
	}
	return stranded, nil
}

// passBacklog gives each of the heirs its share of the unsent messages under old, and narrows old to
// the rest. The stream must take no more messages for old.
func (s locator) passBacklog(st *jetstream.Stream, old *Hold, heirs []SubjectExport, states StateStore, log *slog.Logger) error {
	var taken []string
	for i := range heirs {
		heir, n := s.heir(st, old, &heirs[i], states)
		if n == 0 {
			continue
		}
		rejoin(states, st, heir.To, heir.Through, log)
		if err := errors.Join(s.markHandedOver(st), s.edit.Hold(st, &heir)); err != nil {
			return err
		}
		taken = append(taken, heirs[i].patternsIn(st)...)
		log.Info("captured messages go to the export that names their subjects now", "now_to", heir.To, "messages", n)
	}
	if len(taken) == 0 {
		return nil
	}
	rest := *old
	if !s.gone(st, old) { // it goes on keeping what it has sent
		rest.Through = 0
	} else if err := s.keepDelivered(st, old, states); err != nil {
		return err
	}
	old.Subjects = remainder(st, &rest, taken)
	if len(old.Subjects) == 0 {
		old.Rules = command.HoldEnds
	}
	return s.edit.Hold(st, old)
}

// rulesIn returns the rules that have readings among the unsent messages of another export by subject,
// whose hold is h.
func (s locator) rulesIn(st *jetstream.Stream, h *Hold) (rules []SubjectExport) {
	for _, c := range s.choices {
		otherRule := plan.IsRawRow(c.To) && c.To != h.To && c.RawTo != h.To && c.account() == st.Account()
		if !otherRule || s.named(st.Account(), st.Name(), h.To) {
			continue
		}
		if (selection{subjects: shareOf(&c, st, h)}).count(st, h.Through) > 0 {
			rules = append(rules, c)
		}
	}
	return rules
}

// separateReadings keeps an export from sending its backlog on subjects that a rule has taken from it.
// Its capture stream is retired like that of a removed export, and it gets a new one.
func (s locator) separateReadings(st *jetstream.Stream, states StateStore, log *slog.Logger) {
	for _, h := range st.Holds() {
		var err error
		switch rules := s.rulesIn(st, &h); {
		case len(rules) == 0 || s.gone(st, &h):
		case captureOf(st) != "":
			err = s.markHandedOver(st)
		case s.unsent(st, &h): // inherit covers a client's stream that still takes the subjects
			err = s.passBacklog(st, &h, rules, states, log)
		}
		if err != nil {
			log.Error("a rule cannot take its readings from another export's backlog; free some space and restart the edge", "stream", label(st), "to", h.To, "err", err)
		}
	}
}

// checkSeparated returns an error if c would send a rule's readings from a capture stream, because
// their handover has failed.
func (s locator) checkSeparated(c *SubjectExport, stream string) error {
	st, ok := s.e.StreamOf(c.account(), stream)
	if !ok || captureOf(st) == "" {
		return nil
	}
	h, held := holdFor(st, c.To)
	if rules := s.rulesIn(st, &h); held && len(rules) > 0 {
		return fmt.Errorf("stream %s has readings on %s that their rule could not take over: free some space and restart the edge, or purge that subject", stream, rules[0].Subjects[0])
	}
	return nil
}

// shareOf returns the subjects of c in st that h covers.
func shareOf(c *SubjectExport, st *jetstream.Stream, h *Hold) []string {
	if len(h.Subjects) == 0 {
		return c.patternsIn(st)
	}
	return subject.Intersection(c.patternsIn(st), h.Subjects)
}

// heir returns the hold that lets export c take over the unsent messages on its subjects from a
// removed export's hold, and the number of those messages.
func (s locator) heir(st *jetstream.Stream, old *Hold, c *SubjectExport, states StateStore) (heir Hold, n uint64) {
	share := shareOf(c, st, old)
	unrelated := c.account() != st.Account() || len(share) == 0
	if unrelated || s.named(st.Account(), st.Name(), c.To) {
		return heir, 0
	}
	n, first := st.Pending(share, old.Through)
	if n == 0 || acknowledged(states, st, c.To) >= first.Seq { // the hub accepts each sequence once per export, so c cannot send messages before its acknowledged position
		return heir, 0
	}
	ceded, _ := LoadReduced(states, st.UID(), c.To)
	if wasHandedOver(st) && ceded.within(first.Seq, st.State().Last) { // c would send gaps for them
		return heir, 0
	}
	heir = c.Hold(&Location{Only: share, Captured: captureOf(st) != ""})
	heir.Through = old.Through
	if have, held := holdFor(st, c.To); held {
		heir.Through = min(heir.Through, have.Through)
		known := func(subj string) bool { return subject.Within(subj, have.Subjects) }
		heir.Subjects = slices.Concat(have.Subjects, slices.DeleteFunc(slices.Clone(share), known))
		if len(have.Subjects) == 0 && HasReadings(st) { // it has sent these readings beside their rule, and keeps its whole backlog
			heir.Subjects = nil
		}
	}
	return heir, n
}

func (s locator) markHandedOver(st *jetstream.Stream) error {
	of := captureOf(st)
	if of == "" || strings.HasSuffix(of, handedOver) {
		return nil
	}
	return s.edit.Update(st, func(cfg *api.StreamConfig) {
		cfg.MaxAge = 0 // see capture
		cfg.SetMetadata(api.MetaExport, of+handedOver)
	})
}

// remainder returns subject patterns that match the unsent messages kept by h, except those on the
// subjects in taken. The stream accepts no more messages, so no new subjects can appear.
func remainder(st *jetstream.Stream, h *Hold, taken []string) []string {
	rest := map[string]bool{}
	st.PendingSubjects(h.Through, func(subj string) {
		if !subject.Within(subj, taken) && (len(h.Subjects) == 0 || subject.Within(subj, h.Subjects)) {
			rest[widen(subj, h.Subjects, taken)] = true
		}
	})
	return slices.Sorted(maps.Keys(rest))
}

// widen returns the widest pattern of the form "a.b.>" that matches subj, stays inside one of the
// bounds (if there are any) and overlaps nothing to avoid. If there is none, it returns subj.
func widen(subj string, bounds, avoid []string) string {
	for i, r := range subj {
		if r != '.' {
			continue
		}
		p := subj[:i+1] + ">"
		bounded := len(bounds) == 0 || subject.Within(p, bounds)
		if !subject.AnyOverlap([]string{p}, avoid) && bounded {
			return p
		}
	}
	return strings.Clone(subj)
}

// passed counts the messages that the export of h will never send, because it was already beyond
// them when it took their subjects over. These are the messages that match both s and h's subjects,
// and whose sequences lie between the argument after and h's position.
func (s selection) passed(h *Hold, src Tallier, after uint64) uint64 {
	if h.Through <= after {
		return 0
	}
	both := selection{subjects: subject.Intersection(h.Subjects, s.subjects)}
	n := both.count(src, after)
	return n - min(n, both.count(src, h.Through))
}
