package hub

import (
	"cmp"
	"slices"
	"time"

	"petiole/hub/change"
	"petiole/hub/devices"
	"petiole/hub/edges"
	"petiole/internal/access/accounts"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/health"
)

// measure fills in the use of each stream. The targets' imports count as readers. A stream of another cluster
// stays unknown, because that cluster may have further sinks and imports.
func (e edgeServer) measure(streams map[change.Stream]change.Use, targets []devices.Target) {
	if len(streams) == 0 {
		return
	}
	var list []fleet.Stream
	for s := range streams {
		list = append(list, fleet.Stream{Account: s.Account, Name: s.Name})
		streams[s] = change.Use{Unknown: streamConfig(e.node, cmp.Or(s.Account, accounts.Global), s.Name) != nil || homeOf(e.node, s.Account, s.Name) != ""}
	}
	for _, s := range e.scope.Measure(list) {
		streams[change.Stream{Account: s.Account, Name: s.Name}] = change.Use{Msgs: s.Msgs, Unknown: homeOf(e.node, s.Account, s.Name) != ""}
	}
	add := func(s change.Stream, reader string, sink bool) {
		if use, wanted := streams[s]; wanted && use.Reader == "" {
			use.Reader, use.Sink = reader, sink
			streams[s] = use
		}
	}
	for s, reader := range e.sunk(e.node.Config().Sinks) {
		add(s, reader, true)
	}
	for _, d := range e.node.Config().Deliver {
		add(change.Stream{Account: d.Account, Name: d.Stream}, "`deliver`", false)
	}
	readers := e.scope.Readers(list)
	slices.SortFunc(readers, func(a, b edges.Reader) int { return cmp.Compare(a.Text, b.Text) })
	for _, r := range readers {
		s := change.Stream{Account: r.Account, Name: r.Stream}
		add(s, r.Text, false)
		if use, wanted := streams[s]; wanted && len(r.Filters) > 0 {
			use.Filtered = append(use.Filtered, change.FilteredReader{Text: r.Text, Filters: r.Filters})
			streams[s] = use
		}
	}
	for i := range targets {
		for _, im := range targets[i].Imports {
			add(change.Stream{Account: targets[i].Account, Name: im.Stream}, "the imports of edges", false)
		}
	}
}

// sunk returns a destination for each stream whose messages reach one of the sinks.
func (e edgeServer) sunk(sinks []config.Sink) map[change.Stream]string {
	destinations := map[change.Stream]string{}
	for _, c := range slices.Backward(sinks) {
		for _, name := range feeders(e.node, c.Account, c.Stream) {
			destinations[change.Stream{Account: c.Account, Name: name}] = "the " + destinationLabel(&c)
		}
	}
	return destinations
}

// alarmingHarms returns the stored harms that fail the check.
func (e edgeServer) alarmingHarms(r *fleet.Report) []devices.Harm {
	harms := e.invited.Harms()
	if len(harms) == 0 {
		return nil
	}
	targets := e.invited.Targets()
	facts := change.Facts{Reports: reportsByKey(r.Edges), Streams: change.StreamsOf(harms)}
	e.measure(facts.Streams, targets)
	_, alarming := change.Open(harms, targets, facts, r.Time)
	return alarming
}

// acknowledgeHarms ends the alarms of the harms at the edges that a request selects, and returns them.
func (e edgeServer) acknowledgeHarms(req edges.AckRequest) (health.List, error) {
	_, isName := e.invited.Target(req.Pattern)
	matches := devices.Matcher(req.Pattern, isName)
	chosen := func(h devices.Harm) bool {
		return h.Edge != "" && matches(h.Edge) && cmp.Or(req.Code, h.Code) == h.Code
	}
	if !slices.ContainsFunc(e.invited.Harms(), chosen) {
		return nil, nil
	}
	events := change.Conditions(slices.DeleteFunc(e.alarmingHarms(new(e.scope.Report())), func(h devices.Harm) bool { return !chosen(h) }))
	return events, e.invited.EditHarms(func(all []devices.Harm) []devices.Harm {
		return slices.DeleteFunc(all, func(h devices.Harm) bool { return chosen(h) && h.Among(events) })
	})
}

// noteEndedSinks stores a harm for each target of an export that a reload has left without a sink.
func (e edgeServer) noteEndedSinks(before []config.Sink) {
	had, has := e.sunk(before), e.sunk(e.node.Config().Sinks)
	ended := map[change.Stream]change.Use{}
	for s := range had {
		if has[s] == "" && homeOf(e.node, s.Account, s.Name) == "" { // an idle sink has read nothing
			ended[s] = change.Use{}
		}
	}
	if len(ended) == 0 {
		return
	}
	e.measure(ended, nil)
	facts, targets := change.Facts{Reports: reportsByKey(e.scope.Report().Edges)}, e.invited.Targets()
	var harms []devices.Harm
	for s, use := range ended {
		if change.Filled(s, targets, facts) {
			e.node.Log.Warn("the last sink of a stream that edges fill has ended", "stream", accounts.Label(s.Account, s.Name))
			harms = append(harms, devices.Harm{Code: health.ExportUnread, Account: s.Account, Export: plan.Export{To: s.Name}, Time: time.Now(), Reader: had[s], Had: use.Msgs})
		}
	}
	if e.invited.EditHarms(func(all []devices.Harm) []devices.Harm { return append(all, harms...) }) != nil {
		for _, c := range change.Conditions(harms) { // this node keeps them, until they are acknowledged
			e.node.RecordEvent(c)
		}
	}
}
