package export

import (
	"cmp"
	"log/slog"
	"slices"

	"petiole/internal/accounts"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

// Settle brings the streams in line with the exports that there are: the choices, and those
// for which named says that a stream goes to one of the hub by its name. What no export wants
// any more is not captured any longer, nor kept for a hub; a stream that was made for an export
// and has nothing left goes. It is for a link that begins, and for an edge without one: what is
// to be exported later is kept from now on.
func Settle(e *jetstream.Engine, choices []Choice, named Named, log *slog.Logger) {
	s := chooser{engine{e}, choices, named}
	s.part(log)
	for i := range choices {
		s.warnNarrowed(&choices[i], log)
	}
	chosen := map[[3]string]bool{}
	again := false
	find := func() {
		again = false
		for i := range choices {
			c := &choices[i]
			account := cmp.Or(c.Account, accounts.Global)
			found, err := s.capture(account, c)
			if err != nil { // the exporter tries again, and tells of it
				log.Debug("what is to be exported is not captured yet", "to", c.To, "err", err)
			}
			again = again || err != nil || len(found.Overlaps) > 0
			for _, name := range append(found.Overlaps, found.Stream) { // a waiting export keeps its holds
				chosen[[3]string{account, name, c.To}] = true
			}
		}
	}
	find()
	for _, st := range e.Streams() {
		made, claimed := st.Config().Metadata[jetstream.MetaExport], s.claimed(st.Account())
		for _, h := range st.Holds() {
			if h.To != made && !chosen[[3]string{st.Account(), st.Name(), h.To}] && !named(st.Account(), st.Name(), h.To) && !(claimed(h.To) && s.unsent(st, &h)) {
				letGo(st, h, log)
			}
		}
		if made != "" && !claimed(made) {
			giveUp(st, made, log)
		}
	}
	if again { // what was in the way may be gone
		find()
	}
}

// part has streams that were made for exports leave to others what these want now.
func (s chooser) part(log *slog.Logger) {
	for i := range s.choices {
		c := &s.choices[i]
		account := cmp.Or(c.Account, accounts.Global)
		for _, st := range s.e.Streams() {
			cfg := st.Config()
			if st.Account() != account || cfg.Metadata[jetstream.MetaExport] != c.To || !slices.ContainsFunc(s.choices, func(o Choice) bool {
				return o.To != c.To && cmp.Or(o.Account, accounts.Global) == account && overlap(o.Subjects, cfg.Subjects)
			}) {
				continue
			}
			err := st.Reconfigure(func(cfg *api.StreamConfig) { fit(cfg, c) })
			if err != nil { // another one has what it is to take
				err = st.Reconfigure(func(cfg *api.StreamConfig) { cfg.Subjects = nowhere(st.Name()) })
			}
			if err != nil {
				log.Warn("a stream made for an export keeps subjects that another export wants", "stream", accounts.Label(account, st.Name()), "err", err)
			}
		}
	}
}

// warnNarrowed logs the unsent messages that a choice leaves behind in a stream that it goes on using.
func (s chooser) warnNarrowed(c *Choice, log *slog.Logger) {
	account := cmp.Or(c.Account, accounts.Global)
	found, _ := choose(c, s.locals(account), s.claimed(account))
	st, ok := s.e.StreamOf(account, found.Stream)
	if !ok || found.Only == nil || s.named(account, found.Stream, c.To) {
		return
	}
	for _, h := range st.Holds() {
		if h.To != c.To || slices.Equal(h.Subjects, c.Subjects) {
			continue
		}
		var both []string // nil: all
		if len(h.Subjects) > 0 {
			both = slices.Concat(h.Subjects, c.Subjects)
		}
		all, _ := st.Pending(both, h.Through)
		if kept, _ := st.Pending(c.Subjects, h.Through); all > kept {
			log.Warn("an export has given up subjects before the hub had all their messages; the hub will not get them",
				"stream", accounts.Label(account, st.Name()), "to", c.To, "messages", all-kept)
		}
	}
}

// letGo ends what a stream keeps for an export that is gone.
func letGo(st *jetstream.Stream, h Hold, log *slog.Logger) {
	waiting, _ := st.Pending(h.Subjects, h.Through)
	h.Rules = command.HoldEnds
	log = log.With("stream", accounts.Label(st.Account(), st.Name()), "to", h.To)
	switch err := st.Hold(&h); {
	case err != nil:
		log.Warn("a stream goes on keeping messages for an export that is gone", "err", err)
	case waiting > 0:
		log.Warn("an export is gone before the hub had all of it: the stream does not keep messages for it any more", "messages", waiting)
	default:
		log.Info("an export is gone: the stream does not keep messages for it any more")
	}
}

// giveUp has a stream that was made for an export which is gone capture nothing more, and
// deletes it if it is empty.
func giveUp(st *jetstream.Stream, to string, log *slog.Logger) {
	log = log.With("stream", accounts.Label(st.Account(), st.Name()), "to", to)
	err := error(nil)
	if !slices.Equal(st.Config().Subjects, nowhere(st.Name())) {
		err = st.Reconfigure(func(cfg *api.StreamConfig) { cfg.Subjects = nowhere(st.Name()) })
	}
	left := st.State().Msgs
	if err == nil && left == 0 {
		err = st.Delete()
	}
	switch {
	case err != nil:
		log.Warn("a stream made for an export that is gone cannot be given up", "err", err)
	case left > 0:
		log.Warn("the export that a stream was made for is gone, and it takes no more; have the export back, or delete the stream", "messages", left)
	default:
		log.Info("the stream made for an export is gone with that")
	}
}
