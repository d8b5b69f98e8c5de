package export

import (
	"log/slog"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/access/accounts"
)

// Settle makes the streams match the configured exports. choices lists the exports that select
// subjects, and named recognizes those that name a stream. Streams stop storing and keeping
// messages for exports that no longer exist. Messages already stored for such an export pass to the
// exports that now list their subjects.
//
// Call it when a link starts. Call it also on an edge without a link, so that messages are kept for
// a later export.
func Settle(e *jetstream.Engine, choices []SubjectExport, named Named, log *slog.Logger) {
	s := locator{engine{e}, engineEditor{e}, choices, named}
	subjects := map[string][]subject.Set{}
	for _, c := range choices {
		subjects[c.account()] = append(subjects[c.account()], c.Set())
	}
	e.ExpectExports(subjects)
	states := Meta(e.Meta()).(meta)
	defer states.Close() // nothing was written lazily, so an error of Close does not matter
	s.edit.Place(func(p Placer) {
		e.OnSubjects(s.plan)
		s.settle(p, states, log)
	})
}

func (s locator) settle(p Placer, states StateStore, log *slog.Logger) {
	s.passSubjects(p, log) // from now on no rule's reading enters another export's backlog
	for _, st := range s.e.Streams() {
		s.catchUp(st, states, log)
		s.separateReadings(st, states, log)
	}
	s.passSubjects(p, log) // those of the streams that separateReadings has retired
	s.inherit(p, states, log)
	chosen := map[[3]string]bool{}
	find := func() (again bool) {
		for i := range s.choices {
			c := &s.choices[i]
			streams := locals(s.edit, c.account())
			for _, of := range split(c.Set(), streams) {
				s.warnNarrowed(c, of, log)
				found, err := s.place(p, c, of, streams)
				if err != nil { // the exporter retries and reports the error
					log.Debug("an export's subjects are not captured yet", "to", c.To, "err", err)
				}
				again = again || err != nil || len(found.Overlaps) > 0
				for _, name := range append(found.Overlaps, found.Stream) { // while overlapping streams block an export, they go on keeping its unsent messages
					chosen[[3]string{c.account(), name, c.To}] = true
				}
			}
		}
		return again
	}
	again := find()
	for _, st := range s.e.Streams() {
		of, claimed := captureOf(st), s.claimed(st.Account())
		for _, h := range st.Holds() {
			captured := h.To == of || of != "" && h.Rules&command.HoldFrees != 0
			configured := chosen[[3]string{st.Account(), st.Name(), h.To}] || s.named(st.Account(), st.Name(), h.To)
			if captured || configured {
				continue
			}
			if drains := claimed(h.To) && s.unsent(st, &h); !drains {
				s.releaseHold(st, h, log)
			}
		}
		if of != "" && !claimed(of) {
			s.retireCapture(st, states, log)
		} else if !closed(st) {
			s.releaseUnreduced(st, log)
		}
		s.sealUnreduced(st, log)
	}
	if again { // the conflicting streams may be gone now
		find()
	}
}

// passSubjects moves subjects between the capture streams of different exports, so that exactly one
// stream stores each of them at every moment.
func (s locator) passSubjects(p Placer, log *slog.Logger) {
	donors := slices.DeleteFunc(s.e.Streams(), func(st *jetstream.Stream) bool { return !s.hasOthersSubjects(st) })
	if len(donors) == 0 {
		return
	}
	err := p.Rearrange(func(p Placer) {
		for _, st := range donors {
			narrow := func(cfg *api.StreamConfig) { cfg.SetIntake(s.ownSubjects(st)) }
			if err := p.Reconfigure(st, narrow, jetstream.Plan{}); err != nil {
				log.Warn("a capture stream cannot release subjects that another export names", "stream", label(st), "err", err)
			}
		}
		for i := range s.choices {
			if err := s.captureReleased(p, &s.choices[i]); err != nil { // the exporter retries and reports the error
				log.Debug("an export's subjects are not captured yet", "to", s.choices[i].To, "err", err)
			}
		}
	})
	if err != nil {
		log.Warn("the capture streams have not stored their last messages yet", "err", err)
	}
}

// hasOthersSubjects reports whether st is a capture stream that takes subjects of another export.
func (s locator) hasOthersSubjects(st *jetstream.Stream) bool {
	of, set := captureOf(st), st.SharedConfig().Intake()
	return of != "" && !closed(st) && slices.ContainsFunc(s.choices, func(c SubjectExport) bool {
		return !c.Unreduced && c.To != of && c.account() == st.Account() && c.Set().Overlaps(set)
	})
}

// ownSubjects returns those subjects of a capture stream that its export still selects.
func (s locator) ownSubjects(st *jetstream.Stream) subject.Set {
	have := st.SharedConfig().Intake()
	for _, c := range s.choices {
		if !c.Unreduced && c.To == captureOf(st) && c.account() == st.Account() && c.Set().Overlaps(have) {
			return common(have, c.Set())
		}
	}
	return subject.SetOf(jetstream.NoSubjects(st.Name())...)
}

// captureReleased gives the export's capture stream its subjects, unless another stream still has some.
func (s locator) captureReleased(p Placer, c *SubjectExport) (err error) {
	streams := locals(s.edit, c.account())
	for _, of := range split(c.Set(), streams) {
		if of.stream == "" {
			_, err = s.capture(p, c, of.subjects, streams, func(string) bool { return true })
		}
	}
	return err
}

func label(st *jetstream.Stream) string { return accounts.Label(st.Account(), st.Name()) }

// warnNarrowed logs a warning if subjects were removed from an export while a stream that it still
// uses has unsent messages on them.
func (s locator) warnNarrowed(c *SubjectExport, of part, log *slog.Logger) {
	st, ok := s.e.StreamOf(c.account(), of.stream)
	if !ok {
		return
	}
	h, held := holdFor(st, c.To)
	if !held || !s.yields(st, &h) {
		return
	}
	if n := s.abandoned(st, &h, selecting(c.Subjects)); n > 0 {
		log.Warn("subjects were removed from an export before the hub had all their messages; the hub will not get them",
			"stream", label(st), "to", c.To, "messages", n)
	}
}

// abandoned counts the unsent messages under the hold h that will never be sent: their subjects are
// not among those that the export retains (kept), and no other export sends them.
func (s locator) abandoned(st *jetstream.Stream, h *Hold, kept selection) uint64 {
	old, passed := selecting(h.Subjects), uint64(0)
	for _, o := range st.Holds() {
		if o.To != h.To && !s.gone(st, &o) {
			kept, passed = kept.with(selecting(o.Subjects)), passed+old.passed(&o, st, h.Through)
		}
	}
	return passed + old.beyond(kept, st, h.Through)
}

// releaseHold makes a client's stream stop keeping unsent messages for an export that was removed.
func (s locator) releaseHold(st *jetstream.Stream, h Hold, log *slog.Logger) {
	waiting := s.abandoned(st, &h, selection{})
	h.Rules = command.HoldEnds
	log = log.With("stream", label(st), "to", h.To)
	switch err := s.edit.Hold(st, &h); {
	case err != nil:
		log.Warn("a stream still keeps messages for a removed export", "err", err)
	case waiting > 0:
		log.Warn("an export was removed before the hub had all its messages; the stream no longer keeps them for it", "messages", waiting)
	default:
		log.Info("an export was removed; the stream no longer keeps messages for it")
	}
}

// retireCapture stops the stream that captured messages for a removed export from accepting more,
// and passes its unsent messages to the exports that now list their subjects.
func (s locator) retireCapture(st *jetstream.Stream, states StateStore, log *slog.Logger) {
	log = log.With("stream", label(st), "to", strings.TrimSuffix(captureOf(st), handedOver))
	var stranded uint64
	deleted := false
	err := s.closeCapture(st)
	if err == nil {
		stranded, err = s.handOver(st, states, log)
	}
	if err == nil {
		err = s.reclaim(st, states, log)
	}
	if err == nil {
		deleted, err = s.tidy(st)
	}
	switch {
	case err != nil:
		log.Warn("cannot retire the capture stream of a removed export", "err", err)
	case stranded > 0:
		log.Warn("the capture stream of a removed export has unsent messages and takes no new ones; export the subjects of its messages again, or delete the stream", "messages", stranded)
	case deleted:
		log.Info("deleted the capture stream of a removed export")
	}
}
