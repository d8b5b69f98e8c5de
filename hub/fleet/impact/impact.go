// Package impact finds out what reads the streams that edges fill, and so which risky changes of a change still matter.
// Package change has the rules.
package impact

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// headOffice is the reader of the streams that a site exports.
const headOffice = "head office"

// Monitor gathers the facts about the stored risky changes, and about those of a proposed change.
type Monitor struct {
	Node      Node
	Scope     Scope
	Streams   Streams
	Registry  *registry.Registry
	SinkLabel func(*config.Sink) string // names a destination for people
	Log       *slog.Logger
}

// Node is the running hub.
type Node interface {
	Config() *config.Config
	RecordEvent(health.Condition)
}

// Scope reaches the edges of all nodes. pool.Listener documents the methods.
type Scope interface {
	Report() fleet.Report
	Measure([]fleet.Stream) []fleet.Stream
	Readers([]fleet.Stream) []tracker.Reader
}

// Streams looks up the streams of all nodes and clusters.
type Streams interface {
	Config(account, stream string) *api.StreamConfig
	Home(account, stream string) string
	Feeders(account, stream string) []string
}

// Measure fills in the use of each stream. The targets' imports count as readers. A stream of another cluster
// stays unknown, because that cluster may have further sinks and imports.
func (m *Monitor) Measure(streams map[accounts.StreamID]change.Use, targets []registry.Target) {
	if len(streams) == 0 {
		return
	}
	var list []fleet.Stream
	for s := range streams {
		list = append(list, fleet.Stream{Account: accounts.Short(s.Account), Name: s.Name})
		streams[s] = change.Use{Unknown: m.Streams.Config(s.Account, s.Name) != nil || m.Streams.Home(s.Account, s.Name) != ""}
	}
	for _, s := range m.Scope.Measure(list) {
		streams[accounts.StreamOf(s.Account, s.Name)] = change.Use{Msgs: s.Msgs, Unknown: m.Streams.Home(s.Account, s.Name) != ""}
	}
	edit := func(s accounts.StreamID, set func(*change.Use)) {
		if use, wanted := streams[s]; wanted {
			set(&use)
			streams[s] = use
		}
	}
	add := func(s accounts.StreamID, reader string, sink bool) {
		if streams[s].Reader == "" {
			edit(s, func(use *change.Use) { use.Reader, use.Sink = reader, sink })
		}
	}
	for s, reader := range m.sunk(m.Node.Config().Sinks) {
		add(s, reader, true)
	}
	for s := range m.sunk(slices.DeleteFunc(slices.Clone(m.Node.Config().Sinks), config.Sink.IsTable)) {
		edit(s, func(use *change.Use) { use.Files = true })
	}
	addFilters := func(s accounts.StreamID, reader string, filters []string) {
		if len(filters) > 0 {
			r := change.FilteredReader{Text: reader, Filters: filters}
			edit(s, func(use *change.Use) { use.Filtered = append(use.Filtered, r) })
		}
	}
	for _, d := range m.Node.Config().Deliver {
		s := accounts.StreamOf(d.Account, d.Stream)
		add(s, "`deliver`", false)
		addFilters(s, "`deliver`", d.Subjects)
		for _, b := range m.Node.Config().BridgesOf(d.Account) {
			addFilters(s, "bridge "+b.Name, config.FilterSubjects(b.Out...))
		}
	}
	for _, x := range m.Node.Config().Exports { // only a site has any
		s := accounts.StreamOf(x.Account, x.Stream)
		add(s, headOffice, false)
		edit(s, func(use *change.Use) { use.Exported = true })
	}
	readers := m.Scope.Readers(list)
	slices.SortFunc(readers, func(a, b tracker.Reader) int { return cmp.Compare(a.Text, b.Text) })
	for _, r := range readers {
		s := accounts.StreamOf(r.Account, r.Stream)
		add(s, r.Text, false)
		addFilters(s, r.Text, r.Filters)
	}
	for i := range targets {
		for _, im := range targets[i].Imports {
			add(accounts.StreamOf(targets[i].Account, im.Stream), "the imports of edges", false)
		}
	}
}

// sunk returns a destination for each stream whose messages reach one of the sinks.
func (m *Monitor) sunk(sinks []config.Sink) map[accounts.StreamID]string {
	destinations := map[accounts.StreamID]string{}
	for _, c := range slices.Backward(sinks) {
		for _, name := range m.Streams.Feeders(c.Account, c.Stream) {
			destinations[accounts.StreamOf(c.Account, name)] = "the " + m.SinkLabel(&c)
		}
	}
	return destinations
}

// Alarming returns the stored risky changes that fail the check.
func (m *Monitor) Alarming(r *fleet.Report) []registry.RiskyChange {
	riskyChanges := m.Registry.RiskyChanges()
	if len(riskyChanges) == 0 {
		return nil
	}
	targets := m.Registry.Targets()
	facts := change.Facts{Reports: change.ReportsByKey(r.Edges), Streams: change.StreamsOf(riskyChanges)}
	m.Measure(facts.Streams, targets)
	_, alarming := change.Open(riskyChanges, targets, facts, r.Time)
	return alarming
}

// Typos returns the exports of joined edges that seem mistyped, while their alarms are open.
func (m *Monitor) Typos() (list []completeness.Omission) {
	r := fleet.Report{Time: time.Now()}
	if slices.ContainsFunc(m.Registry.RiskyChanges(), func(h registry.RiskyChange) bool { return h.Code == health.ExportNoSource }) {
		r = m.Scope.Report()
	}
	for _, h := range m.Alarming(&r) {
		t := completeness.Omission{Edge: h.Edge, Account: cmp.Or(h.Account, accounts.Global), Since: completeness.Stamp(h.Time)}
		switch _, err := m.Registry.Device(h.Edge); {
		case err == nil && h.Code == health.ExportUnread && h.From != "":
			t.Stream, t.Cause = h.From, completeness.MistypedTarget
			t.Advice = "it sends to " + h.Export.To + " what others send to " + h.From
		case err == nil && h.Code == health.ExportNoSource:
			t.Stream, t.Cause = h.Export.To, completeness.MistypedSource
			t.Advice = "it exports the stream " + h.Export.Stream + ", which it has never had"
		default:
			continue
		}
		t.Advice += ": correct its plan, or confirm it with `hub ack " + string(h.Code) + "`"
		list = append(list, t)
	}
	return list
}

// Acknowledge ends the alarms of the risky changes at the edges that a request selects, and returns them.
func (m *Monitor) Acknowledge(req tracker.AckRequest) (health.List, error) {
	_, isName := m.Registry.Target(req.Pattern)
	matches := registry.Matcher(req.Pattern, isName)
	chosen := func(h registry.RiskyChange) bool {
		return h.Edge != "" && matches(h.Edge) && cmp.Or(req.Code, h.Code) == h.Code
	}
	if !slices.ContainsFunc(m.Registry.RiskyChanges(), chosen) {
		return nil, nil
	}
	events := change.Conditions(slices.DeleteFunc(m.Alarming(new(m.Scope.Report())), func(h registry.RiskyChange) bool { return !chosen(h) }))
	return events, m.Registry.EditRiskyChanges(func(all []registry.RiskyChange) []registry.RiskyChange {
		return slices.DeleteFunc(all, func(h registry.RiskyChange) bool { return chosen(h) && h.Among(events) })
	})
}

// NoteEndedSinks stores a risky change for each target of an export that a reload has left without a sink.
func (m *Monitor) NoteEndedSinks(before []config.Sink) {
	had, has := m.sunk(before), m.sunk(m.Node.Config().Sinks)
	ended := map[accounts.StreamID]change.Use{}
	for s := range had {
		if has[s] == "" && m.Streams.Home(s.Account, s.Name) == "" { // an idle sink has read nothing
			ended[s] = change.Use{}
		}
	}
	if len(ended) == 0 {
		return
	}
	m.Measure(ended, nil)
	facts, targets := change.Facts{Reports: change.ReportsByKey(m.Scope.Report().Edges)}, m.Registry.Targets()
	var riskyChanges []registry.RiskyChange
	for s, use := range ended {
		if change.Filled(s, targets, facts) {
			m.Log.Warn("the last sink of a stream that edges fill has ended", "stream", accounts.Label(s.Account, s.Name))
			riskyChanges = append(riskyChanges, registry.RiskyChange{Code: health.ExportUnread, Account: accounts.Short(s.Account), Export: plan.Export{To: s.Name}, Time: time.Now(), Reader: had[s], Had: use.Msgs})
		}
	}
	m.store(riskyChanges)
}

// NoteSiteExports stores a risky change for each edge whose messages miss a site's new exports, although those of others
// reach them. No plan could be judged by that reader before.
func (m *Monitor) NoteSiteExports(added []config.Export) {
	targets := m.Registry.Targets()
	facts := change.Facts{Streams: change.StreamsOf(nil, targets...)}
	m.Measure(facts.Streams, targets)
	exported := map[accounts.StreamID]bool{}
	for _, x := range added {
		s := accounts.StreamOf(x.Account, x.Stream)
		facts.Streams[s], exported[s] = change.Use{Reader: headOffice}, true
	}
	riskyChanges := slices.DeleteFunc(change.Unread(targets, facts, time.Now()), func(h registry.RiskyChange) bool {
		return !exported[accounts.StreamOf(h.Account, h.From)]
	})
	for i := range riskyChanges {
		riskyChanges[i].Had = 0 // the stream's earlier messages have gone astray too
	}
	m.store(riskyChanges)
}

func (m *Monitor) store(riskyChanges []registry.RiskyChange) {
	if len(riskyChanges) > 0 && m.Registry.EditRiskyChanges(func(all []registry.RiskyChange) []registry.RiskyChange { return append(all, riskyChanges...) }) != nil {
		for _, c := range change.Conditions(riskyChanges) { // this node keeps them, until they are acknowledged
			m.Node.RecordEvent(c)
		}
	}
}
