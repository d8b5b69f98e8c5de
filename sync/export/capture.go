package export

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/internal/accounts"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/subject"
)

// Choice is an export of what is published on some subjects. Where a stream has all of
// them it is used, with what it has beside them left out; otherwise one is made.
type Choice struct {
	Account  string   // whose messages they are; empty: of the account that every program has
	Subjects []string // none overlaps another
	To       string   // stream at the hub; one choice of an account for each
	// Keep is how long a stream made for it keeps what the hub has; 0: not at all.
	Keep time.Duration
	// OnFull is what limits do to messages that the hub does not have yet; empty: Reject where a
	// stream is made for it, otherwise DropOldest.
	OnFull OnFull
}

// Found is where the messages of a choice are.
type Found struct {
	Stream string // its name; empty: nowhere, because of Overlaps
	// Leaves says that the messages are elsewhere now, but for what the hub lacks of those here.
	Leaves bool
	// Only are the subjects that go to the hub; nil: all that the stream has.
	Only []string
	// Overlaps are streams that have some of the subjects and not all. As long as there
	// are any, subjects that no stream has yet are not captured.
	Overlaps []string
}

// Finder is Sources that find streams by what is published on their subjects, or make them.
type Finder interface {
	Find(*Choice) (Found, error)
}

// local is a stream of the account as choose sees it.
type local struct {
	name     string
	subjects []string
	of       string // made for the export to that stream of the hub; empty: somebody else has made it
	mapped   bool   // its messages are stored under other subjects
}

// choose returns where the messages of a choice are, or are to be: in the stream found or, if
// that names none and nothing overlaps, in own, the one made for it (nil: there is none yet). One
// that was made for another export is no place for them: that empties it.
// claimed tells whether a stream at the hub has a choice of its own.
func choose(c *Choice, streams []local, claimed func(to string) bool) (found Found, own *local) {
	overlaps := func(s *local) bool { return overlap(s.subjects, c.Subjects) }
	if i := slices.IndexFunc(streams, func(s local) bool { return s.of == c.To }); i >= 0 {
		own = &streams[i]
	} else if i := slices.IndexFunc(streams, func(s local) bool { return s.of != "" && !claimed(s.of) && overlaps(&s) }); i >= 0 {
		own = &streams[i] // the export has another stream at the hub now
	}
	for i := range streams {
		s := &streams[i]
		if s == own || !overlaps(s) {
			continue
		}
		all := s.of == "" && !s.mapped && !slices.ContainsFunc(c.Subjects, func(want string) bool {
			return !slices.ContainsFunc(s.subjects, func(have string) bool { return subject.Subset(want, have) })
		})
		if all { // no other can overlap
			return Found{Stream: s.name, Only: c.Subjects}, own
		}
		found.Overlaps = append(found.Overlaps, s.name)
	}
	if own != nil && len(found.Overlaps) > 0 {
		found.Stream = own.name // goes on as it is
	}
	return found, own
}

// overlap reports whether a message may be on subjects of both.
func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(x string) bool {
		return slices.ContainsFunc(b, func(y string) bool { return subject.Overlaps(x, y) })
	})
}

// prefixMade begins the names of streams made for exports.
const prefixMade = "EXPORT_"

// Named tells whether a stream of an account goes to one of the hub by its name.
type Named func(account, stream, to string) bool

// Choosing returns the streams of a JetStream engine as Sources that find those of the
// choices, which are all that there are beside the exports that are named.
func Choosing(e *jetstream.Engine, choices []Choice, named Named) Sources {
	return chooser{engine{e}, choices, named}
}

type chooser struct {
	engine
	choices []Choice
	named   Named
}

var _ Finder = chooser{}

func (s chooser) claimed(account string) func(to string) bool {
	return func(to string) bool {
		return slices.ContainsFunc(s.choices, func(c Choice) bool { return c.To == to && cmp.Or(c.Account, accounts.Global) == account })
	}
}

// Find implements Finder.
func (s chooser) Find(c *Choice) (Found, error) {
	account := cmp.Or(c.Account, accounts.Global)
	found, err := s.capture(account, c)
	if err != nil {
		return found, err
	}
	for _, st := range s.e.Streams() {
		if st.Account() != account || st.Name() == found.Stream {
			continue
		}
		for _, h := range st.Holds() {
			if h.To == c.To && s.unsent(st, &h) {
				found.Stream, found.Only, found.Leaves = st.Name(), h.Subjects, true
				return found, nil
			}
		}
	}
	return found, nil
}

// capture returns the stream that takes new messages of a choice, and makes it hold them. The
// exporter cannot do that: it starts later, and may have a former stream to drain first.
func (s chooser) capture(account string, c *Choice) (Found, error) {
	found, err := s.place(account, c)
	st, ok := s.e.StreamOf(account, found.Stream)
	if !ok {
		return found, err
	}
	want, _ := HoldOf(st, c, &found) // every choice needs one
	want.Through = max(st.State().First, 1) - 1
	for _, have := range st.Holds() {
		if have.To != c.To {
			continue
		}
		if have.Rules == want.Rules && slices.Equal(have.Subjects, want.Subjects) || s.named(account, st.Name(), c.To) {
			return found, err
		}
		want.Through = have.Through
	}
	return found, errors.Join(err, st.Hold(&want))
}

// unsent reports whether a stream that takes no more for an export has something left for it.
func (s chooser) unsent(st *jetstream.Stream, h *Hold) bool {
	cfg := st.Config()
	ended := !overlap(cfg.Subjects, h.Subjects)
	if len(h.Subjects) == 0 { // all that it has
		ended = cfg.Metadata[jetstream.MetaExport] == h.To && slices.Equal(cfg.Subjects, nowhere(st.Name()))
	}
	if !ended || s.named(st.Account(), st.Name(), h.To) {
		return false
	}
	n, _ := st.Pending(h.Subjects, h.Through)
	return n > 0
}

func (s chooser) locals(account string) (list []local) {
	for _, st := range s.e.Streams() {
		if cfg := st.Config(); st.Account() == account {
			list = append(list, local{st.Name(), cfg.Subjects, cfg.Metadata[jetstream.MetaExport], cfg.SubjectTransform != nil})
		}
	}
	return list
}

// place returns where the messages of a choice are from now on.
func (s chooser) place(account string, c *Choice) (Found, error) {
	found, own := choose(c, s.locals(account), s.claimed(account))
	if found.Stream != "" && own != nil && own.name != found.Stream && own.of == c.To {
		return found, s.retire(account, own.name)
	}
	if found.Stream != "" || len(found.Overlaps) > 0 {
		return found, nil
	}
	if own != nil {
		found.Stream = own.name
		return found, s.keep(account, own, c)
	}
	cfg := api.StreamConfig{Description: "made for the export to " + c.To, Replicas: 1}
	fit(&cfg, c)
	for i := 1; ; i++ {
		cfg.Name = prefixMade + c.To[:min(len(c.To), api.MaxNameLen-len(prefixMade)-4)]
		if i > 1 {
			cfg.Name = fmt.Sprint(cfg.Name, "_", i)
		}
		if _, taken := s.e.StreamOf(account, cfg.Name); taken {
			continue // somebody else's
		}
		st, err := s.e.EnsureStreamOf(account, cfg)
		if err != nil {
			return Found{}, fmt.Errorf("a stream for %v cannot be made: %w", c.Subjects, err)
		}
		found.Stream = st.Name()
		return found, nil
	}
}

// fit gives the stream made for a choice what follows from that.
func fit(cfg *api.StreamConfig, c *Choice) {
	cfg.Subjects, cfg.MaxAge = c.Subjects, c.Keep
	if c.Keep > 0 && cfg.Duplicates > c.Keep {
		cfg.Duplicates = 0 // as long as it may be
	}
	meta := map[string]string{}
	for k, v := range cfg.Metadata {
		meta[k] = v
	}
	meta[jetstream.MetaExport] = c.To
	cfg.Metadata = meta
}

// keep brings a stream made for a choice in line with that.
func (s chooser) keep(account string, own *local, c *Choice) error {
	st, ok := s.e.StreamOf(account, own.name)
	if !ok || slices.Equal(own.subjects, c.Subjects) && own.of == c.To && st.Config().MaxAge == c.Keep {
		return nil
	}
	if err := st.Reconfigure(func(cfg *api.StreamConfig) { fit(cfg, c) }); err != nil {
		return fmt.Errorf("stream %s cannot take %v: %w", own.name, c.Subjects, err)
	}
	return nil
}

// nowhere are the subjects of a stream that takes no more.
func nowhere(name string) []string { return []string{name} }

// retire has a stream made for an export take no more, as another one has its subjects. It goes when
// it is empty.
func (s chooser) retire(account, name string) error {
	st, ok := s.e.StreamOf(account, name)
	if !ok {
		return nil
	}
	if !slices.Equal(st.Config().Subjects, nowhere(name)) {
		if err := st.Reconfigure(func(cfg *api.StreamConfig) { cfg.Subjects = nowhere(name) }); err != nil {
			return fmt.Errorf("stream %s cannot be given up: %w", name, err)
		}
	}
	if st.State().Msgs > 0 {
		return nil
	}
	return st.Delete()
}
