package export

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// SubjectExport is an export that selects messages by subject. It reads each subject from the
// existing stream that stores it. For subjects that no stream stores, the edge creates a stream of
// its own, called the capture stream.
type SubjectExport struct {
	Account  string   // account of the messages; empty: the global account
	Stream   string   // set in place of Subjects if the export names its stream
	Subjects []string // must not overlap each other
	Except   []string // the parts of Subjects that it leaves out
	To       string   // stream at the hub; unique among the account's subject exports
	plan.ExportSettings
	// Results says that the export names a derived stream, which exists only for it.
	Results bool
	// Unreduced says that the export sends the readings of a rule, whose RawTo is this To. See unreduced.go.
	Unreduced bool
	// Unchecked reports whether the stream with this UID should be offered to the hub again, in
	// case the hub has lost messages. It is called for streams that the edge once created for this
	// export, and that still store messages already sent to the hub. It may be nil.
	Unchecked func(uid [16]byte) bool
	// Denier returns the owner's current `link { deny }` and its copies, or nil if that does not limit the export.
	// It may be nil.
	Denier func() (*plan.Local, *plan.Copies)
}

// Location says which stream holds the messages of a subject export.
type Location struct {
	Stream string // stream name; empty if the streams in Overlaps prevent the creation of a stream for the export
	// Draining says that the export's new messages go to another stream. The stream named here is
	// offered only for older messages that the hub may lack.
	Draining bool
	// Captured says that the edge created the stream for an export (a capture stream).
	Captured bool
	// Only lists the subjects to export; nil: the whole stream.
	Only []string
	// Overlaps lists the streams that store only a part of an exported wildcard subject. While
	// there are any, no further subjects are added to the export's own capture stream.
	Overlaps []string
}

// Finder is implemented by Sources that can find or create the stream for a subject export.
type Finder interface {
	Find(*SubjectExport) (Location, error)
}

// local describes one stream of the account. It is used to decide which stream supplies each
// subject of an export.
type local struct {
	name     string
	subjects []string
	except   []string
	of       string // if the edge created this stream for an export, that export's hub stream; empty if a client created it
	mapped   bool   // the stream has a subject transform
}

func (s *local) intake() subject.Set {
	return subject.Set{Subjects: s.subjects, Except: s.except, SkipsInternal: s.of != ""}
}

// covers reports whether s was created by a client and stores all messages of set, without
// transforming their subjects. No such stream can supply a set with exceptions or a leading wildcard.
func (s *local) covers(set subject.Set) bool {
	return s.of == "" && !s.mapped && len(set.Except) == 0 && !set.Yields() && s.intake().Covers(set)
}

// blocks reports whether s was created by a client and stores messages of set, but does not
// cover it. No stream can then supply set to an export.
func (s *local) blocks(set subject.Set) bool {
	return s.of == "" && !s.covers(set) && s.intake().Overlaps(set)
}

// part holds the subjects of an export that come from one stream.
type part struct {
	stream   string // name of the stream; empty for the stream that the edge creates for the export
	subjects []string
}

// split groups an export's subjects by the stream that stores them. The groups are ordered by where
// their first subject appears in set.
func split(set subject.Set, streams []local) (parts []part) {
	for _, subj := range set.Subjects {
		name, one := "", set.Part(subj)
		if i := slices.IndexFunc(streams, func(s local) bool { return s.covers(one) }); i >= 0 {
			name = streams[i].name
		}
		i := slices.IndexFunc(parts, func(p part) bool { return p.stream == name })
		if i < 0 {
			i, parts = len(parts), append(parts, part{stream: name})
		}
		parts[i].subjects = append(parts[i].subjects, subj)
	}
	return parts
}

// site describes an export's capture stream (the stream that the edge creates for exported subjects
// that no other stream stores), and the streams that share subjects with it.
type site struct {
	own      *local   // the export's own capture stream; nil if there is none yet
	donors   []string // streams created for exports that are no longer configured, and that store some of this export's subjects
	overlaps []string // any other streams that store some of the export's subjects
}

// survey finds the capture stream of the export to the hub stream named to, and the other streams
// that overlap set. claimed reports whether a subject export to a given hub stream is
// configured.
func survey(to string, set subject.Set, streams []local, claimed func(to string) bool) (at site) {
	for i := range streams {
		switch s := &streams[i]; {
		case s.of == to && at.own == nil:
			at.own = s
		case !s.intake().Overlaps(set):
		case s.of != "" && !claimed(s.of):
			at.donors = append(at.donors, s.name)
		default:
			at.overlaps = append(at.overlaps, s.name)
		}
	}
	return at
}

// prefixMade begins the name of each stream that the edge creates to store an export's subjects (a
// capture stream).
const prefixMade = "EXPORT_"

// captureName returns the name for an export's capture stream. It leaves room for a number.
func captureName(to string) string {
	name := prefixMade + to
	if to, ok := plan.CutRawRow(to); ok {
		name = plan.RawStream(to)
	}
	return name[:min(len(name), api.MaxNameLen-4)]
}

// Named reports whether the configuration has an export that names this stream (rather than
// subjects) and sends it to the hub stream named to.
type Named func(account, stream, to string) bool

// SubjectSources returns the streams of a JetStream engine as Sources that implement [Finder].
// choices must list all exports that select subjects, and named must recognize all exports that
// name a stream.
func SubjectSources(e *jetstream.Engine, choices []SubjectExport, named Named) Sources {
	return locator{engine{e}, engineEditor{e}, choices, named}
}

type locator struct {
	engine
	edit    Editor
	choices []SubjectExport
	named   Named
}

var _ Finder = locator{}

func (s locator) claimed(account string) func(to string) bool {
	return func(to string) bool {
		return slices.ContainsFunc(s.choices, func(c SubjectExport) bool { return c.To == to && c.account() == account })
	}
}

// Parts returns the subjects of an export, grouped by the stream that stores them. Each group needs
// its own exporter. Creating, changing or deleting streams can change the groups.
func Parts(e Editor, c *SubjectExport) (groups [][]string) {
	if len(c.Subjects) == 1 {
		return [][]string{c.Subjects}
	}
	for _, p := range split(c.Set(), locals(e, c.account())) {
		groups = append(groups, p.subjects)
	}
	return groups
}

func (c *SubjectExport) account() string { return cmp.Or(c.Account, accounts.Global) }

// Find implements Finder. c may hold just one of the subject groups that [Parts] returns; its first
// subject identifies the group. For the first group, Find also returns streams that the export used
// earlier, while the hub may lack some of their messages.
func (s locator) Find(c *SubjectExport) (found Location, err error) {
	first, unchecked := c.Subjects[0], c.Unchecked
	same := func(o SubjectExport) bool { return o.To == c.To && o.account() == c.account() }
	if i := slices.IndexFunc(s.choices, same); i >= 0 {
		c = &s.choices[i]
	}
	s.edit.Place(func(p Placer) {
		streams := locals(s.edit, c.account())
		parts := split(c.Set(), streams)
		if i := slices.IndexFunc(parts, func(p part) bool { return p.subjects[0] == first }); i >= 0 {
			found, err = s.place(p, c, parts[i], streams)
		}
		if err == nil && first == c.Subjects[0] {
			err = s.former(c, parts, unchecked, &found)
		}
		if err == nil {
			err = cmp.Or(s.checkSeparated(c, found.Stream), s.checkDenied(c, &found))
		}
	})
	return found, err
}

// former looks for a stream that the export used earlier and whose messages the hub may still lack.
// If there are any, it overwrites found with the one that it has left first, so that messages keep their order. It also
// deletes old capture streams that are empty.
func (s locator) former(c *SubjectExport, parts []part, unchecked func([16]byte) bool, found *Location) (err error) {
	captures := !c.Unreduced && slices.ContainsFunc(parts, func(p part) bool { return p.stream == "" })
	others := slices.DeleteFunc(s.e.StreamsOf(c.account()), func(st *jetstream.Stream) bool { return st.Name() == found.Stream })
	slices.SortStableFunc(others, func(a, b *jetstream.Stream) int { return cmp.Compare(a.State().LastTime, b.State().LastTime) })
	for _, st := range others {
		of := captureOf(st)
		if of == c.To && !captures {
			err = errors.Join(err, s.closeCapture(st))
		}
		h, held := holdFor(st, c.To)
		copies := closed(st) && h.Rules.Keep() > 0 && st.State().Msgs > 0 && unchecked != nil && unchecked(st.UID())
		resends := copies && !s.named(st.Account(), st.Name(), c.To)
		stillCaptures := of == c.To && captures
		ours := held || of == c.To
		if held && !found.Draining && (s.unsent(st, &h) || resends) {
			*found = Location{Stream: st.Name(), Only: h.Subjects, Draining: true, Captured: of != ""}
		} else if closed(st) && ours && !stillCaptures {
			_, failed := s.tidy(st)
			err = errors.Join(err, failed)
		}
	}
	return err
}

// place returns the stream that stores new messages on the part's subjects, and makes that stream
// keep them until the hub has them. This cannot be left to the exporter, which starts later and may
// first have to send an older stream's backlog.
func (s locator) place(p Placer, c *SubjectExport, of part, streams []local) (found Location, err error) {
	if of.stream == "" {
		found, err = s.capture(p, c, of.subjects, streams, s.claimed(c.account()))
	} else {
		found = Location{Stream: of.stream, Only: of.subjects}
	}
	st, ok := s.e.StreamOf(c.account(), found.Stream)
	if !ok {
		return found, err
	}
	want, outdated := s.holdOn(st, c, &found)
	if outdated {
		err = errors.Join(err, s.edit.Hold(st, &want))
	}
	return found, err
}

// holdOn returns the hold (the rule that keeps unsent messages in a stream) that an export needs on
// st, and whether st's current hold must be replaced. It adds to found the exported subjects that
// the stream no longer receives, because it may still store unsent messages on them.
func (s locator) holdOn(st *jetstream.Stream, c *SubjectExport, found *Location) (want Hold, outdated bool) {
	have, held := holdFor(st, c.To)
	if found.Only != nil {
		found.Only = slices.DeleteFunc(slices.Clone(c.Subjects), func(subj string) bool {
			return !slices.Contains(found.Only, subj) && !slices.Contains(have.Subjects, subj)
		})
	}
	want = c.Hold(found)
	if !held {
		want.Through = s.inherited(st, found.Only)
		if c.Unreduced && isUnreducedHold(st, &want) {
			want.Through = s.unreducedStart(st, c.To)
		}
		return want, true
	}
	want.Through = have.Through
	edited := have.Rules != want.Rules || !slices.Equal(have.Subjects, want.Subjects)
	return want, edited && !s.named(st.Account(), st.Name(), c.To)
}

// holdFor returns the hold by which st keeps unsent messages for the export to the hub stream named
// to, or false if it has none.
func holdFor(st *jetstream.Stream, to string) (Hold, bool) {
	for _, h := range st.Holds() {
		if h.To == to {
			return h, true
		}
	}
	return Hold{}, false
}

// unsent reports whether st receives no new messages for the export that h belongs to, but still
// has messages that the export has not sent.
func (s locator) unsent(st *jetstream.Stream, h *Hold) bool {
	ended := !subject.AnyOverlap(st.Config().Subjects, h.Subjects)
	if len(h.Subjects) == 0 { // a hold without subjects applies to the whole stream
		captured := strings.TrimSuffix(captureOf(st), handedOver) == h.To || HasReadings(st)
		ended = captured && closed(st)
	}
	if !ended || s.named(st.Account(), st.Name(), h.To) {
		return false
	}
	n, _ := st.Pending(h.Subjects, h.Through)
	return n > 0
}

// locals lists an account's streams.
func locals(e Editor, account string) (list []local) {
	for _, cfg := range e.Configs(account) {
		list = append(list, localOf(&cfg))
	}
	return list
}

func localOf(cfg *api.StreamConfig) local {
	set := cfg.Intake()
	return local{cfg.Name, set.Subjects, set.Except, cfg.Metadata[jetstream.MetaExport], cfg.SubjectTransform != nil}
}

// capture creates or reconfigures the stream that the edge maintains for an export, so that it
// stores the subjects. It takes them from other capture streams, unless claimed protects those.
func (s locator) capture(p Placer, c *SubjectExport, subjects []string, streams []local, claimed func(to string) bool) (found Location, _ error) {
	c = s.capturer(c)
	account, set, window := c.account(), c.Set().Part(subjects...), c.DuplicateWindow.Value()
	at := survey(c.To, set, streams, claimed)
	if at.own != nil {
		found.Stream = at.own.name
	}
	found.Overlaps = at.overlaps
	if len(at.overlaps) > 0 {
		return found, checkExceptions(set, streams) // leave the capture stream unchanged
	}
	fit := func(cfg *api.StreamConfig) {
		cfg.MaxAge = 0 // older versions used it for the export's Keep
		cfg.SetMetadata(api.MetaExport, c.To)
		cfg.SetIntake(set)
		cfg.SetBoundedWindow(window)
	}
	plan := jetstream.Plan{Donors: s.online(account, at.donors)}
	if at.own != nil {
		st, ok := s.e.StreamOf(account, found.Stream)
		if !ok || at.own.intake().Equal(set) && st.Config().MaxAge == 0 && st.SharedConfig().BoundedWindow() == window {
			return found, nil
		}
		if err := p.Reconfigure(st, fit, plan); err != nil {
			return found, fmt.Errorf("stream %s cannot take %v: %w", found.Stream, subjects, err)
		}
		return found, nil
	}
	base := captureName(c.To)
	cfg := api.StreamConfig{Name: base, Description: "made for the export to " + c.To, Replicas: 1}
	for i := 2; slices.ContainsFunc(streams, func(s local) bool { return s.name == cfg.Name }); i++ {
		cfg.Name = fmt.Sprint(base, "_", i)
	}
	fit(&cfg)
	plan.Holds = s.firstHolds(c)
	if err := p.Create(account, &cfg, plan); err != nil {
		return found, fmt.Errorf("cannot create a stream for %v: %w", subjects, err)
	}
	found.Stream = cfg.Name
	return found, nil
}

// online returns those of the named streams that exist and are not offline.
func (s locator) online(account string, names []string) (list []*jetstream.Stream) {
	for _, name := range names {
		if st, ok := s.e.StreamOf(account, name); ok {
			list = append(list, st)
		}
	}
	return list
}

// guard refuses a client's configuration if it would keep messages from an export.
func (s locator) guard(account string, next local) error {
	streams := locals(s.edit, account)
	for _, have := range streams {
		editsCapture := have.name == next.name && have.of != ""
		if editsCapture && !slices.Equal(slices.Sorted(slices.Values(have.subjects)), slices.Sorted(slices.Values(next.subjects))) {
			return overlapError("%s captures %q for the hub; keep its subjects, or change the export", have.name, have.subjects)
		}
	}
	for _, c := range s.choices {
		for _, subj := range c.Subjects {
			// An export that is blocked already says so, and its streams must stay editable.
			one := c.Set().Part(subj)
			blocks := func(o local) bool { return o.blocks(one) }
			if c.account() == account && next.blocks(one) && !slices.ContainsFunc(streams, blocks) {
				return partialError("the export to "+c.To, one)
			}
		}
	}
	return nil
}

// partialError refuses a stream that blocks one subject of an export.
func partialError(holder string, one subject.Set) error {
	if one.Yields() {
		return overlapError("%s captures %q for the hub; first give the stream's subjects an export of their own, or leave them out with `except`", holder, one)
	}
	if len(one.Except) > 0 {
		return overlapError("%s captures %q for the hub, and no other stream can leave a part out; use other subjects, or change the export", holder, one)
	}
	return overlapError("%s captures %q for the hub; take all of that subject, without a transform, or change the export", holder, one)
}

func overlapError(format string, args ...any) error {
	refused := *api.ErrStreamSubjectOverlap
	refused.Description += ": " + fmt.Sprintf(format, args...)
	return &refused
}

// plan implements [jetstream.Planner]. When a client creates or updates a stream with subjects that
// a capture stream stores for an export, the capture stream gives those subjects up to the client's
// stream.
func (s locator) plan(account string, cfg *api.StreamConfig) (plan jetstream.Plan, _ error) {
	heir := localOf(cfg)
	wanted := func(c SubjectExport) bool {
		return c.account() == account && c.Set().Overlaps(heir.intake())
	}
	if heir.of != "" && cfg.MaxAge != 0 { // capture would clear it
		return plan, api.ErrStreamInvalidConfig.With("err", "a capture stream has no max_age; the export's `keep` says how long it keeps messages")
	}
	if st, ok := s.e.StreamOf(account, cfg.Name); ok && st.SharedConfig().BoundedWindow() != cfg.BoundedWindow() {
		if cfg.Duplicates != api.DefaultDuplicates {
			return plan, api.ErrStreamInvalidConfig.With("err", "the export's `duplicate_window` sets this stream's; keep it, or change the export")
		}
		cfg.SetBoundedWindow(st.SharedConfig().BoundedWindow()) // a client that only sets a limit leaves the window out
	}
	if heir.of != "" {
		return plan, s.guard(account, heir)
	}
	if !slices.ContainsFunc(s.choices, wanted) {
		return plan, nil
	}
	for _, st := range s.e.StreamsOf(account) {
		set := st.SharedConfig().Intake()
		if captureOf(st) == "" || st.Name() == cfg.Name || !set.Overlaps(heir.intake()) {
			continue
		}
		for _, subj := range set.Subjects {
			if one := set.Part(subj); heir.blocks(one) { // a capture stream gives a subject up whole
				return plan, partialError(st.Name(), one)
			}
		}
		plan.Donors = append(plan.Donors, st)
	}
	if err := s.guard(account, heir); err != nil {
		return plan, err
	}
	st, exists := s.e.StreamOf(account, cfg.Name)
	for _, c := range s.choices {
		leftBehind := func(subj string) bool { return !heir.covers(c.Set().Part(subj)) }
		found := Location{Only: slices.DeleteFunc(slices.Clone(c.Subjects), leftBehind)}
		if c.account() != account || len(found.Only) == 0 || s.named(account, cfg.Name, c.To) {
			continue
		}
		if !exists {
			plan.Holds = append(plan.Holds, c.Hold(&found))
		} else if want, outdated := s.holdOn(st, &c, &found); outdated {
			plan.Holds = append(plan.Holds, want)
		}
	}
	return plan, nil
}
