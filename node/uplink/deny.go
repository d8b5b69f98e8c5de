package uplink

import (
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/subject"
	"petiole/internal/base/subject/transform"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/mqtt"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/export"
)

// deniedCopies keeps the [plan.Copies] of `link { deny }` current.
type deniedCopies struct {
	current atomic.Pointer[plan.Copies]
	queued  atomic.Bool // a goroutine is about to call updateCopies
	stopped atomic.Bool

	mu        lifecycle.Lock // orders the updates, and is held during their writes
	logged    health.List
	deposits  *deposits
	scheduled scheduledCopies
	sweepDue  bool // a timer will call sweepDeposits
}

// watchCopies follows the changes of accounts and streams, as long as the node runs.
func (u *Uplink) watchCopies() {
	u.copies.mu.Lock()
	u.copies.deposits = loadDeposits(u.node.Engine, u.node.Log)
	u.copies.mu.Unlock()
	u.node.Broker.OnAccounts(u.reviewCopies)
	u.node.Engine.WatchStreams(func() {
		if len(u.node.Config().Link.Deny) > 0 && !u.copies.queued.Swap(true) {
			go func() {
				u.copies.queued.Store(false)
				u.updateCopies()
			}()
		}
	})
	u.updateCopies()
}

// reviewCopies applies a change that is not one of streams. Running exports look again only after those.
func (u *Uplink) reviewCopies() {
	if u.node.Engine == nil {
		return
	}
	u.updateCopies()
	if len(u.node.Config().Link.Deny) > 0 {
		u.node.Engine.ReviewStreams()
	}
}

// updateCopies finds the copies under the present configuration, saves their deposits, and returns them.
func (u *Uplink) updateCopies() *plan.Copies {
	d := &u.copies
	d.mu.Lock()
	defer d.mu.Unlock()
	return u.updateCopiesLocked()
}

func (u *Uplink) updateCopiesLocked() *plan.Copies {
	d, c := &u.copies, u.node.Config()
	if !c.Joined() || len(c.Link.Deny) == 0 { // the deposits stay saved, because the edge may have started without its file
		d.current.Store(nil)
		d.logged = nil
		return nil
	}
	copies := plan.FindCopies(c.Link.Deny, cmp.Or(c.Link.Account, accounts.Global), append(u.copySteps(c), d.scheduled.steps()...), d.deposits.list...)
	d.current.Store(copies)
	if waits := d.deposits.set(copies.Deposits()); (waits || len(d.scheduled) > 0) && !d.sweepDue {
		d.sweepDue = true
		time.AfterFunc(d.deposits.untilSweep(), u.sweepDeposits)
	}
	limited := u.limitedEntries()
	for _, note := range limited {
		if !slices.Contains(d.logged, note) {
			u.node.Log.Warn("`link { deny }` keeps some messages of a live entry from the hub", "entry", note.Object.Name, "reason", note.Cause)
		}
	}
	d.logged = limited
	return copies
}

// sweepDeposits releases the aliases that have neither a cause nor messages any more.
func (u *Uplink) sweepDeposits() {
	d := &u.copies
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sweepDue = false
	if d.stopped.Load() {
		return
	}
	before := d.deposits.list
	d.deposits.sweep()
	d.scheduled.expire()
	u.updateCopiesLocked()
	if !slices.Equal(before, d.deposits.list) {
		u.node.Engine.ReviewStreams()
	}
}

// maxLimitedEntries bounds the result of limitedEntries, because a circle has thousands of aliases.
const maxLimitedEntries = 16

// limitedEntries returns a note for each alias that overlaps a live entry of the plan.
func (u *Uplink) limitedEntries() (list health.List) {
	aliases := u.copies.current.Load().Arriving()
	if len(aliases) == 0 {
		return nil
	}
	for _, l := range u.node.Config().LinkSettings().PlannedLive {
		for _, a := range aliases {
			if !l.IsUp() || !a.Overlaps(l.Subject()) || len(list) == maxLimitedEntries {
				continue
			}
			remedy := "give the copies other subjects"
			if a.Ended {
				remedy = "clear the retained messages there, and purge the copies from streams that republish there"
			}
			cause := a.String() + "; " + remedy
			list.Add(health.LiveDenied.New("`link { deny }` keeps messages on %.256q from the live entry %q: %s", a.Subject, l.String(), cause).
				Of(health.Object{Type: "live", Name: l.String(), Part: a.Subject}).Because(cause))
		}
	}
	return list
}

// copySteps reads the node's present accounts and streams.
func (u *Uplink) copySteps(c *config.Config) []plan.Step {
	var steps []plan.Step
	for _, name := range u.node.Broker.Accounts() {
		_, o := u.node.Broker.Lookup(name)
		if name == accounts.Global {
			o.Mappings = u.node.Broker.Settings().Mappings
		}
		steps = append(append(steps, mappingSteps(name, o.Mappings)...), importSteps(name, o.Imports)...)
		if c.MQTT == nil {
			continue
		}
		for source, destination := range mqtt.CertificateSubjects() {
			steps = append(steps, renaming(plan.Place{Account: name, Unmapped: true}, plan.Place{Account: name}, source, destination, "the copy of each Sparkplug birth"))
		}
	}
	streams := u.node.Engine.Streams()
	for _, st := range streams {
		if st.SharedConfig().Import == nil { // its messages are the hub's
			steps = append(steps, streamSteps(st, streams)...)
		}
	}
	return steps
}

// renaming returns the step of a subject transform. Without a valid destination the messages keep their subjects.
func renaming(from, into plan.Place, source, destination, cause string) plan.Step {
	s := plan.Step{From: from, Into: into, Source: cmp.Or(source, ">"), Cause: cause}
	if t, err := transform.New(source, destination); err == nil {
		s.Image = t.Image
	}
	return s
}

func mappingSteps(account string, mappings []transform.Mapping) []plan.Step {
	from, into := plan.Place{Account: account, Unmapped: true}, plan.Place{Account: account}
	steps := []plan.Step{{From: from, Into: into, Source: ">"}}
	for _, m := range mappings {
		overridden := func(pattern string) bool { // the most specific mapping applies
			return slices.ContainsFunc(mappings, func(o transform.Mapping) bool {
				return o.Source != m.Source && subject.Subset(pattern, o.Source) && subject.Subset(o.Source, m.Source)
			})
		}
		for _, d := range m.Destinations {
			s := renaming(from, into, m.Source, d.Subject, fmt.Sprintf("the mapping %.256q", m.Source))
			image := s.Image
			if image == nil {
				continue
			}
			s.Image = func(pattern string) string {
				if overridden(pattern) {
					return ""
				}
				return image(pattern)
			}
			steps = append(steps, s)
		}
	}
	return steps
}

func importSteps(account string, imports []accounts.Import) (steps []plan.Step) {
	for _, im := range imports {
		if r, err := im.Route(account); err == nil { // the broker skips an invalid one too
			steps = append(steps, plan.Step{
				From: plan.Place{Account: r.From}, Into: plan.Place{Account: r.Into, Unmapped: im.Service}, Source: r.Source, Image: r.Image,
				Cause: fmt.Sprintf("the import of %.256q in account %s", im.Subject, account),
			})
		}
	}
	return steps
}

// streamSteps returns the ways into a stream, and its republishing.
func streamSteps(st *jetstream.Stream, all []*jetstream.Stream) (steps []plan.Step) {
	cfg := st.SharedConfig()
	account, stream := plan.Place{Account: st.Account()}, plan.Place{Account: st.Account(), Stream: st.Name()}
	intake := stream
	if t := cfg.SubjectTransform; t != nil {
		intake.Unmapped = true
		steps = append(steps, renaming(intake, stream, t.Source, t.Destination, "the subject transform of stream "+st.Name()),
			plan.Step{From: intake, Into: stream, Source: ">"})
	}
	for _, subj := range cfg.Subjects {
		steps = append(steps, plan.Step{From: account, Into: intake, Source: subj, Checks: cfg.Metadata[jetstream.MetaExport] != ""})
	}
	for _, src := range cfg.Origins() {
		transforms := src.SubjectTransforms
		if len(transforms) == 0 {
			transforms = []api.SubjectTransform{{Source: src.FilterSubject}}
		}
		for _, origin := range originsOf(st.Account(), src, all) {
			for _, t := range transforms {
				steps = append(steps, renaming(origin, intake, t.Source, t.Destination, fmt.Sprintf("the source %s of stream %s", src.Name, st.Name())))
			}
		}
	}
	if r := cfg.RePublish; r != nil {
		s := renaming(stream, account, r.Source, r.Destination, "the republishing of stream "+st.Name())
		s.Shows = true
		steps = append(steps, s)
	}
	return steps
}

// originsOf returns the streams of this edge that a source may read. An external one may be in any account.
func originsOf(account string, src *api.StreamSource, all []*jetstream.Stream) (places []plan.Place) {
	for _, st := range all {
		if st.Name() == src.Name && (src.External != nil || st.Account() == account) {
			places = append(places, plan.Place{Account: st.Account(), Stream: st.Name()})
		}
	}
	return places
}

// denierOf returns [export.SubjectExport.Denier] for x. It does not use the last update, which may precede
// the change that makes the export look.
func (u *Uplink) denierOf(x *export.SubjectExport) func() (*plan.Local, *plan.Copies) {
	return func() (*plan.Local, *plan.Copies) {
		if c := u.node.Config(); c.DenyLimits(cmp.Or(x.Account, accounts.Global), []byte(x.Subjects[0])) {
			return &c.Link, u.updateCopies()
		}
		return nil, nil
	}
}
