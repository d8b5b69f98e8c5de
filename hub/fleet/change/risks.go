package change

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

func (j *judge) riskyChange(code health.Code, u *registry.Updated, x plan.Export) registry.RiskyChange {
	x.ExportSettings = plan.ExportSettings{}
	report := j.Reports[u.Key]
	offline := u.Key != "" && (report == nil || !report.Online)
	return registry.RiskyChange{Code: code, Edge: u.Name, Account: u.Account, Export: x, Time: j.Time, Offline: offline}
}

// ended finds the subjects and streams that lose their export.
func (j *judge) ended(u *registry.Updated) (riskyChanges []registry.RiskyChange) {
	for _, x := range u.Before.Exports {
		if unsupported(j.Reports[u.Key], "export "+x.String()) && len(exportsTo(u.Exports, x.To)) > 0 { // it is corrected
			continue
		}
		if u.RuleFor(x.To) != "" && x.Parent() != "" { // the command has said that the new rule omits it
			x.Subjects = []string{x.Parent() + ".>"}
		}
		if left, ok := uncovered(x, u.Exports); ok && !lacksSource(j.Reports[u.Key], x) {
			riskyChanges = append(riskyChanges, j.riskyChange(health.ExportEnded, u, left))
		}
	}
	return riskyChanges
}

// unread finds the messages that will go to a stream without readers, although the edge or others send
// such messages to one with readers.
func (j *judge) unread(u *registry.Updated) (riskyChanges []registry.RiskyChange) {
	before := withYielded(u.Before.Exports)
	for _, y := range withYielded(u.Exports) {
		to := j.Streams[accounts.StreamOf(u.Account, y.To)]
		added, ok := uncovered(y, exportsTo(before, y.To))
		if u.Account != u.Before.Account {
			added, ok = y, true
		}
		if !ok || to.Reader != "" || to.Unknown {
			continue
		}
		h := j.riskyChange(health.ExportUnread, u, added)
		h.Had = to.Msgs
		h.From, h.Reader = j.readAmong(u.Before.Account, before, added)
		if h.From == "" {
			j.findCrossing(&h, &u.Before)
		}
		if h.From == "" && j.Undoes == nil {
			h.From, h.Reader = j.readAmong(u.Account, j.read[u.Account], added)
			h.Others = true
		}
		if h.From != "" && !y.Fills(h.From) { // with raw_to, those readers still get the messages
			riskyChanges = append(riskyChanges, h)
		}
	}
	return riskyChanges
}

// Unread returns the risky changes of streams without readers that the targets would get if they were invited now.
func Unread(targets []registry.Target, f Facts, now time.Time) (riskyChanges []registry.RiskyChange) {
	j := newJudge(&registry.Proposal{Time: now, Targets: targets}, f)
	for _, t := range targets {
		riskyChanges = append(riskyChanges, j.unread(&registry.Updated{Target: t})...)
	}
	return riskyChanges
}

// findCrossing narrows h to the subjects that it takes from a leading wildcard with readers, if there are any.
// So "hall.>" takes "hall.door" from "*.door".
func (j *judge) findCrossing(h *registry.RiskyChange, before *registry.Rights) {
	for _, w := range before.Exports {
		had, reader := w.SetAmong(before.Exports), j.Streams[accounts.StreamOf(before.Account, w.To)].Reader
		if taken := had.YieldTo(h.Export.Subjects).Except[len(had.Except):]; len(taken) > 0 && reader != "" {
			h.Export.Subjects, h.Export.Except, h.From, h.Reader = taken, nil, w.To, reader
			return
		}
	}
}

// withYielded returns a copy in which each leading wildcard excepts the whole subjects that it leaves to other exports.
func withYielded(exports []plan.Export) []plan.Export {
	exports = slices.Clone(exports)
	for i := range exports {
		for x, k := &exports[i], 0; k < len(exports) && x.Set().Yields(); k++ {
			whole := slices.DeleteFunc(slices.Clone(exports[k].Subjects), func(s string) bool { return !x.Set().Names(s) })
			x.Except = x.Set().YieldTo(whole).Except
		}
	}
	return exports
}

// readAmong returns a stream with readers to which one of the exports sends messages of x.
func (j *judge) readAmong(account string, exports []plan.Export, x plan.Export) (stream, reader string) {
	for i := range exports {
		if other := &exports[i]; overlap(*other, x) {
			if reader := j.Streams[accounts.StreamOf(account, other.To)].Reader; reader != "" {
				return other.To, reader
			}
		}
	}
	return "", ""
}

// unsourced finds the new exports of streams that the edge has never reported. An invited edge has reported
// nothing, so only a name that looks like a topic is a risky change at once. So it is at a site, which usually exports by name.
func (j *judge) unsourced(u *registry.Updated) (riskyChanges, doubts []registry.RiskyChange) {
	site := j.Reports[u.Key] != nil && j.Reports[u.Key].Site
	for _, x := range u.Exports {
		switch h := j.riskyChange(health.ExportNoSource, u, x); {
		case u.SendsReceipts(x): // the edge creates that stream
		case x.Stream == "", j.Undoes != nil, covered(x, u.Before.Exports), hasStream(j.Reports[u.Key], x.Stream):
		case hadStream(j.Reports[u.Key], x.Stream): // it may have been deleted since
			doubts = append(doubts, h)
		case u.Key != "" && !site, !plan.HasKeys(x.Stream) && strings.ContainsFunc(x.Stream, unicode.IsLower):
			riskyChanges = append(riskyChanges, h)
		default:
			doubts = append(doubts, h)
		}
	}
	return riskyChanges, doubts
}

// unsupported reports whether a clustered site has said that it cannot run an entry of its plan. e may be nil.
func unsupported(e *fleet.Edge, entry string) bool {
	names := func(r plan.Refusal) bool { return r.Unsupported && r.Entry == entry }
	return e != nil && e.Plan != nil && slices.ContainsFunc(e.Plan.Refused, names)
}

// hasStream reports whether the edge has shown that it has a stream. e may be nil.
func hasStream(e *fleet.Edge, name string) bool {
	return e != nil && slices.ContainsFunc(e.Exports, func(x fleet.Export) bool {
		counts := x.Counts()
		offered := x.Accepted || x.Inferred
		used := !x.LastMessage.IsZero() || counts.Acknowledged() > 0
		return reads(&x, name) && (offered || used)
	})
}

// hadStream reports whether a removed export has read a stream. e may be nil.
func hadStream(e *fleet.Edge, name string) bool {
	return e != nil && slices.ContainsFunc(e.FormerStreams, func(label string) bool { return withoutAccount(label) == name })
}

// reads reports whether an export reads the named stream, in any account of its edge.
func reads(x *fleet.Export, stream string) bool { return withoutAccount(x.Stream) == stream }

func withoutAccount(label string) string { return label[strings.LastIndexByte(label, '/')+1:] }

// lacksSource reports whether the edge runs the export of a stream, but has shown no such stream. e may be nil.
func lacksSource(e *fleet.Edge, x plan.Export) bool {
	runs := func(y fleet.Export) bool { return reads(&y, x.Stream) && !y.Retired && y.Error == "" }
	return e != nil && x.Stream != "" && slices.ContainsFunc(e.Exports, runs) && !hasStream(e, x.Stream)
}

// answerTime is how long a linked edge gets to offer a new export.
const answerTime = 30 * time.Second

// Open returns the stored risky changes that are not fixed, and those of them that alarm now.
func Open(riskyChanges []registry.RiskyChange, targets []registry.Target, f Facts, now time.Time) (open, alarming []registry.RiskyChange) {
	byName := map[string][]*registry.Target{}
	for i := range targets {
		byName[targets[i].Name] = append(byName[targets[i].Name], &targets[i])
	}
	addresses := sync.OnceValue(func() holders { return holdersOf(targets) })
	for _, h := range riskyChanges {
		some := func(has func(t *registry.Target, e *fleet.Edge) bool) bool {
			return slices.ContainsFunc(byName[h.Edge], func(t *registry.Target) bool { return has(t, f.Reports[t.Key]) })
		}
		to := accounts.StreamOf(h.Account, h.Export.To)
		lasts, alarms := false, true
		var used []string // the part of the risky change's subjects that alarms, if not all
		switch use := f.Streams[to]; {
		case h.Edge == "":
			lasts = !use.Sink && (use.Msgs > h.Had || Filled(to, targets, f))
		case h.Code == health.SubjectsShared:
			lasts, h.With = addresses().find(h.Account, h.Shared, h.Edge)
			lasts = lasts && h.With != ""
		case h.Code == health.ExportEnded:
			lasts = some(func(t *registry.Target, _ *fleet.Edge) bool { return !covered(h.Export, t.Exports) })
		case h.Code == health.ExportMissing:
			for _, t := range byName[h.Edge] {
				stays, patterns := stillStranded(&h, t, f.Reports[t.Key])
				lasts, used = lasts || stays, append(used, patterns...)
			}
			alarms = used != nil
		case h.Code == health.ExportUnread:
			diverting := func(t *registry.Target, e *fleet.Edge) bool { return diverts(t, e, h.Export) }
			lasts = use.Reader == "" && (use.Unknown || use.Msgs > h.Had || some(diverting))
			alarms = !use.Unknown // it may have been fixed long ago
		case h.Code == health.ExportFiltered: // an undo does not rename the stored messages
			lasts, alarms = use.Unknown || use.misses(&h), !use.Unknown
		case h.Code == health.ExportNoSource:
			lasts = some(func(t *registry.Target, e *fleet.Edge) bool {
				return covered(h.Export, t.Exports) && !hasStream(e, h.Export.Stream)
			})
			alarms = now.Sub(h.Time) >= answerTime && some(func(_ *registry.Target, e *fleet.Edge) bool {
				return lacksSource(e, h.Export) && e.Seen.Sub(e.Connected) >= answerTime
			})
		}
		if lasts {
			open = append(open, h)
		}
		if used != nil {
			h.Export.Subjects = used
		}
		if lasts && alarms {
			alarming = append(alarming, h)
		}
	}
	return open, alarming
}

// diverts reports whether the edge's plan sends messages of x to its target, or an earlier plan still does. e may be nil.
func diverts(t *registry.Target, e *fleet.Edge, x plan.Export) bool {
	planned := exportsTo(withYielded(t.Exports), x.To)
	overlaps := func(y plan.Export) bool { return overlap(x, y) }
	runsEarlierPlan := len(planned) == 0 && e != nil && fills(e, x.To)
	return slices.ContainsFunc(planned, overlaps) || runsEarlierPlan
}

func fills(e *fleet.Edge, to string) bool {
	return slices.ContainsFunc(e.Exports, func(x fleet.Export) bool { return x.To == to && !x.Retired })
}

// Filled reports whether any edge exports to a stream.
func Filled(s accounts.StreamID, targets []registry.Target, f Facts) bool {
	for _, e := range f.Reports {
		sameAccount := cmp.Or(e.Account, accounts.Global) == s.Account
		if sameAccount && e.Revoked.IsZero() && fills(e, s.Name) {
			return true
		}
	}
	plans := func(t registry.Target) bool { return t.Account == accounts.Short(s.Account) && t.Fills(s.Name) }
	return slices.ContainsFunc(targets, plans)
}

func exportsTo(exports []plan.Export, to string) []plan.Export {
	return slices.DeleteFunc(slices.Clone(exports), func(x plan.Export) bool { return x.To != to })
}

// overlap reports whether two exports have messages in common. A leading wildcard crosses nearly every
// subject, so it counts only for one that it takes whole.
func overlap(x, y plan.Export) bool {
	if x.Stream != "" || y.Stream != "" {
		return x.Stream == y.Stream
	}
	takenWhole := slices.ContainsFunc(x.Subjects, y.Set().Names) || slices.ContainsFunc(y.Subjects, x.Set().Names)
	return x.Set().Contests(y.Set()) || takenWhole
}

// covered reports whether the exports together take all messages of x.
func covered(x plan.Export, exports []plan.Export) bool {
	_, left := uncovered(x, exports)
	return !left
}

// uncovered returns the part of x that none of the exports takes, or more. It returns false if there is none.
func uncovered(x plan.Export, exports []plan.Export) (plan.Export, bool) {
	if x.Stream != "" {
		return x, !slices.ContainsFunc(exports, x.Conflicts)
	}
	var left []string
	for todo := slices.Clone(x.Subjects); len(todo) > 0; todo = todo[1:] {
		s := todo[0]
		i := slices.IndexFunc(exports, func(y plan.Export) bool { return y.Set().Names(s) })
		switch {
		case subject.Within(s, x.Except):
		case i < 0:
			left = append(left, s)
		default: // each hole is narrower than s, so the loop ends
			todo = append(todo, exports[i].Set().Part(s).Except...)
		}
	}
	holes := x.Set().Part(left...).Except
	for _, y := range exports {
		if len(y.Except) == 0 {
			both := subject.Intersection(left, y.Subjects)
			holes = append(holes, slices.DeleteFunc(both, func(s string) bool { return !y.Set().Names(s) })...)
		}
	}
	x.Subjects, x.Except = left, subject.Set{Subjects: left, Except: holes}.Holes()
	return x, len(left) > 0
}
