// Package change says what a change of edges' plans will do. It is pure: the hub gathers the [Facts], and
// `set`, `invite`, `replace`, `apply` and `undo` share the judgement.
package change

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// Use is what the hub knows about a stream. The zero value describes one that does not exist.
type Use struct {
	Msgs    uint64
	Reader  string // one of its readers, such as "the table sales"; empty if it has none
	Sink    bool   // its messages reach a sink
	Unknown bool   // its leader has not answered

	Files    bool // its messages reach a sink into files
	Exported bool // this hub is a site, and sends them to head office

	Filtered []FilteredReader
}

// Facts are what a judgement needs beyond the registry.
type Facts struct {
	Reports map[string]*fleet.Edge    // by device key
	Running map[string]*plan.Plan     // from [OfflinePlans.Known]
	Streams map[accounts.StreamID]Use // those that [StreamsOf] and [AddNewBuckets] list
	Given   registry.Rights           // what the command's flags name, with placeholders
}

// Effect is what a change does to one edge or invitation.
type Effect struct {
	Unable error // why the edge cannot take the change
	Risk   error // why the change needs --force
	// Unready says why the change needs --force until the edge has delivered its backlog.
	Unready *Unready
	// Omission says why the change needs --force if a file makes it, which ends an import by leaving it out.
	// It also applies to an undo at a clustered site.
	Omission error
	// Renaming warns of a new prefix whose harm no alarm could follow. It needs --yes.
	Renaming     []string
	Notes        []string
	RiskyChanges []registry.RiskyChange
	// Clashes are notes on the prefixes and filters that the edge already had, and shares with another.
	Clashes []string
	// Doubts become risky changes only if the edge confirms them after it has joined.
	Doubts []registry.RiskyChange
}

// judge holds the indexes that keep a judgement linear in the number of edges.
type judge struct {
	*registry.Proposal
	Facts
	senders map[sending]bool
	read    map[string][]plan.Export // by account: the distinct sources that go to streams with readers
	tiered  map[string]bool          // the accounts that have a site with edges

	ofEdges, ofGroups func() routes // built at the first use
}

// sending is a stream that gets summaries, or other messages.
type sending struct {
	accounts.StreamID
	summaries bool
}

// Consequences returns the effect of each of the proposal's updates.
func Consequences(p *registry.Proposal, f Facts) []Effect {
	j, finder := newJudge(p, f), newClashFinder(p, &f.Given)
	effects := make([]Effect, len(p.Updates))
	for i := range p.Updates {
		u, e := &p.Updates[i], &effects[i]
		report := f.Reports[u.Key]
		if u.Key != "" {
			e.Unable = CheckVersion(&u.Before.Plan, &u.Plan, report)
			e.Risk = checkRules(&u.Before.Plan, &u.Plan, report)
			e.Unready = CheckReady(&u.Before.Plan, &u.Plan, report, f.Running[u.Key], p.Secrets)
		}
		e.Risk = cmp.Or(e.Risk, narrowedDelivery(u), clusterRisk(u, report))
		e.Omission = endedImport(u, report)
		e.Renaming = j.renaming(u)
		e.Notes = slices.Concat(u.Warnings(&u.Before), abandoned(report, u.Before.Imports, u.Imports),
			j.ruleNotes(u), deliveryNotes(u, report), j.bucketNotes(u),
			j.undoNotes(u), unexportedNotes(u, report), loginNotes(u, report))
		unsourced, doubts := j.unsourced(u)
		clashes, notes := finder.clashes(u)
		e.RiskyChanges = slices.Concat(j.ended(u), j.unread(u), j.filtered(u), unsourced, clashes, j.arriving(u))
		e.Doubts = append(doubts, j.absent(u)...)
		e.Clashes = notes
	}
	return effects
}

func newJudge(p *registry.Proposal, f Facts) *judge {
	j := &judge{
		Proposal: p,
		Facts:    f,
		senders:  map[sending]bool{},
		read:     map[string][]plan.Export{},
		tiered:   map[string]bool{},
	}
	j.ofEdges, j.ofGroups = sync.OnceValue(j.edgeRoutes), sync.OnceValue(j.groupRoutes)
	listed := map[[3]string]bool{}
	for i := range p.Targets {
		t := &p.Targets[i]
		report := f.Reports[t.Key]
		if report != nil && report.HasEdges() {
			j.tiered[t.Account] = true
		}
		for _, x := range t.Exports {
			to, source := accounts.StreamOf(t.Account, x.To), [3]string{t.Account, x.Stream, x.Set().String()}
			summaries := plan.Summarises(x.Reduce)
			if relays := report != nil && report.Site; summaries || !relays { // a site may pass on either kind
				j.senders[sending{to, summaries}] = true
			}
			if f.Streams[to].Reader != "" && !listed[source] {
				j.read[t.Account], listed[source] = append(j.read[t.Account], x), true
			}
		}
	}
	return j
}

// StreamsOf lists the streams that the risky changes concern, and those that the targets fill.
func StreamsOf(riskyChanges []registry.RiskyChange, targets ...registry.Target) map[accounts.StreamID]Use {
	streams := map[accounts.StreamID]Use{}
	for i := range riskyChanges {
		if h := &riskyChanges[i]; h.Code == health.ExportUnread || h.Code == health.ExportFiltered {
			streams[accounts.StreamOf(h.Account, h.Export.To)] = Use{}
		}
	}
	for i := range targets {
		for _, x := range plan.WithUnreduced(targets[i].Exports) {
			streams[accounts.StreamOf(targets[i].Account, x.To)] = Use{}
		}
	}
	return streams
}

// CheckVersion returns an error if the edge would reject its next plan for a setting that it does not know.
// report may be nil. An edge that rejects its present plan too can be corrected step by step.
func CheckVersion(before, next *plan.Plan, report *fleet.Edge) error {
	if report == nil || before.Beyond(report.PlanVersion) != "" {
		return nil
	}
	if setting := next.Beyond(report.PlanVersion); setting != "" {
		return fmt.Errorf("its version did not know `%s` when it last linked, and would reject the whole plan: upgrade it to %s first", setting, next.Needs().Release().Name)
	}
	return nil
}

// narrowedDelivery returns an error if an import's new filter ends the delivery of subjects. Its author may
// mean to add a second filter, and what the import passes over is never delivered.
func narrowedDelivery(u *registry.Updated) error {
	for _, before := range u.Before.Imports {
		for _, next := range u.Imports {
			if before.Conflicts(next) && before.Deliver && next.Deliver && !subject.Subset(before.Bound(), next.Bound()) {
				return fmt.Errorf("an import has one filter, so %q would end the delivery of %s; nothing is changed: give a filter that covers both, use a second stream, or add --force", next.String(), before.Bound())
			}
		}
	}
	return nil
}

// endedImport returns an error if a joined edge loses an import that it depends on, or part of a protected
// one. report may be nil.
func endedImport(u *registry.Updated, report *fleet.Edge) error {
	for _, before := range u.Before.Imports {
		i := slices.IndexFunc(u.Imports, plan.ImportNamed(before.Name()))
		narrowed := i < 0 || !subject.Subset(before.AtEdge().Bound(), u.Imports[i].AtEdge().Bound())
		switch {
		case u.Key == "", unsupported(report, "import "+before.String()):
		case i >= 0 && before.MovesOrders(u.Imports[i]): // the hub asks for the open orders
		case before.HasOrders() && narrowed:
			return fmt.Errorf("it would no longer get the orders from %s: keep that entry of `orders` in the file as it was, or add --force", before.From())
		case before.Protected() && narrowed:
			return fmt.Errorf("it would delete its protected copy of %s, or part of it: keep the import in the file, or add --force", before.String())
		case before.Deliver && (i < 0 || !u.Imports[i].Deliver):
			return fmt.Errorf("its subscribers would no longer get %s: keep the import and its `deliver` in the file, or add --force", before.String())
		}
	}
	return nil
}

// clusterRisk returns an error if a clustered site would lose an export or import by accident. report may be nil.
func clusterRisk(u *registry.Updated, report *fleet.Edge) error {
	if u.Key == "" || report == nil || !report.Clustered {
		return nil
	}
	if entry := plan.Displaced(&u.Before.Plan, &u.Plan); entry != "" {
		return fmt.Errorf("it would refuse the %s, and end the entry that it runs now: give it a group of its own, or add --force", entry)
	}
	return nil
}

// deliveryNotes warns if an edge without a link is to begin delivering an import.
func deliveryNotes(u *registry.Updated, report *fleet.Edge) (notes []string) {
	for _, im := range u.Imports {
		had := slices.ContainsFunc(u.Before.Imports, func(b plan.Import) bool { return b.Stream == im.Stream && b.Deliver })
		offline := report == nil || !report.Online
		if im.Deliver && !had && u.Key != "" && offline {
			notes = append(notes, fmt.Sprintf("it is offline, so its subscribers will miss what %s gets before it has linked again", im.Stream))
		}
	}
	return notes
}

// unexportedNotes warns that publishers will not notice the end of a stream's export. report may be nil.
func unexportedNotes(u *registry.Updated, report *fleet.Edge) (notes []string) {
	for _, x := range u.Before.Exports {
		if x.Stream == "" || covered(x, u.Exports) || !hasStream(report, x.Stream) {
			continue
		}
		note := fmt.Sprintf("its stream %s goes on acknowledging messages; they stay there, and `hub reconcile` does not wait for them", x.Stream)
		if i := slices.IndexFunc(u.Exports, func(y plan.Export) bool { return y.Stream == "" && y.To == x.To }); i >= 0 {
			heir := u.Exports[i]
			note += fmt.Sprintf(", except for the subjects of %q", heir.String())
			if heir.DuplicateWindow != "" {
				note += fmt.Sprintf(". The stream keeps its own duplicate window: run `nats stream edit %s --dupe-window %s` there", x.Stream, heir.DuplicateWindow)
			}
		}
		notes = append(notes, note)
	}
	return notes
}

// undoNotes says where the messages stay that the undone change has diverted.
func (j *judge) undoNotes(u *registry.Updated) (notes []string) {
	for _, x := range u.Before.Exports {
		if j.Undoes != nil && u.Key != "" && !covered(x, exportsTo(u.Exports, x.To)) {
			notes = append(notes, fmt.Sprintf("no message is moved: what it has sent to %s stays in that stream", x.To))
		}
	}
	return notes
}

// abandoned returns a note for each import of edge e that has unprocessed messages or has been read,
// and that the edge's next plan lacks. e may be nil.
func abandoned(e *fleet.Edge, before, next []plan.Import) (notes []string) {
	if e == nil {
		return nil
	}
	for _, im := range e.Imports {
		deleted := fmt.Sprintf("unless its own file names the import %s, the edge deletes it with its consumers; ", im.Stream)
		name := im.Stream
		if i := slices.IndexFunc(before, func(b plan.Import) bool { return b.Stream == im.Stream }); i >= 0 {
			name = before[i].Name()
		}
		switch i := slices.IndexFunc(next, plan.ImportNamed(name)); {
		case i >= 0 && next[i].Stream != im.Stream && (im.Pending > 0 || im.Read.Reached() > 0):
			notes = append(notes, fmt.Sprintf("the consumers of %s get the messages of %s, old ones too; messages of %s still pending for them: %s",
				name, next[i].Stream, im.Stream, fleet.Number(im.Pending)))
		case i >= 0:
		case im.Pending > 0:
			notes = append(notes, deleted+"messages still pending for them: "+fleet.Number(im.Pending))
		case im.Read.Reached() > 0:
			notes = append(notes, deleted+"if you import it again, new consumers repeat its messages")
		}
	}
	return notes
}

// backlog returns a text that says why edge e may still have unsent messages for export x, or "" if
// it has none. e may be nil.
func backlog(e *fleet.Edge, x plan.Export) string {
	if e == nil || !e.Online {
		return "the edge is not linked, so its backlog is unknown"
	}
	var waiting uint64
	reported := false
	for i := range e.Exports {
		if y := &e.Exports[i]; y.Target() == x.To {
			waiting, reported = waiting+y.Waiting, reported || !y.Inferred
		}
	}
	names := func(r plan.Refusal) bool { return r.Entry == "export "+x.String() }
	refused := e.Plan != nil && slices.ContainsFunc(e.Plan.Refused, names)
	switch {
	case waiting > 0:
		return fmt.Sprintf("%s of its messages still wait", fleet.Number(waiting))
	case refused && !reported:
	case !reported:
		return "the edge has not reported its backlog"
	case e.Budget.StopsLive():
		return "the edge's monthly budget is used up and delays its reports, so its backlog is unknown"
	}
	return ""
}

// ReportsByKey returns the reports of the hub's own edges, by device key.
func ReportsByKey(edges []fleet.Edge) map[string]*fleet.Edge {
	reports := map[string]*fleet.Edge{}
	for i := range edges {
		if e := &edges[i]; e.ID != "" && !e.Moved && !e.Stranger {
			reports[e.ID] = e
		}
	}
	fleet.LinkCollected(reports)
	return reports
}
