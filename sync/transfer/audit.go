package transfer

import (
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/audit"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/unstored"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/export"
)

// This file drives package audit. An export is audited before its offer, and its dropped messages before each
// mark. So no mark overtakes a miss.

// auditsKey is their place in the StateStore.
const auditsKey = "audits"

// dropsEvery is the least time between two writes for dropped messages. After a crash the node's list has them.
const dropsEvery = time.Minute

// audits holds the audit of each stream at the hub.
type audits struct {
	states export.StateStore
	saving lifecycle.Lock // orders the writes

	mu      sync.Mutex
	targets map[string]*audit.Target
	due     time.Time // when a change must be saved; zero without one
}

func wallClock() time.Time { return time.Now().UTC() }

// openAudits reads the audits, and gives them the configured exports.
func (s *Sender) openAudits() {
	a := &audits{states: s.opts.States}
	s.audits = a
	doc, err := a.states.Get(auditsKey)
	if err == nil && doc != nil {
		err = json.Unmarshal(doc, &a.targets)
	}
	if err != nil {
		s.log.Error("cannot read which messages the exports have missed; the search begins again", "err", err)
	}
	if err != nil || a.targets == nil {
		a.targets = map[string]*audit.Target{}
	}
	ids := map[string][]string{}
	for _, x := range s.exports {
		for _, scope := range x.conf.scopes(nil) {
			ids[x.dest.to] = append(ids[x.dest.to], scope.ID)
		}
		if a.targets[x.dest.to] == nil {
			a.targets[x.dest.to] = &audit.Target{}
		}
	}
	for to, t := range a.targets {
		a.changed(t.Configure(ids[to], wallClock()), 0)
		if len(t.Sources)+len(t.Misses) == 0 {
			delete(a.targets, to)
		}
	}
}

// scopes returns the export's sources. src is its stream, and may be nil. No client publishes a rule's results.
func (x *Export) scopes(src export.Source) (list []audit.Scope) {
	account := x.Account
	if account == accounts.Global {
		account = ""
	}
	if x.Stream != "" && !x.Results {
		list = append(list, audit.Scope{ID: account + " stream " + x.Stream, Account: account, Set: export.Intake(src)})
	}
	for _, subj := range x.Subjects {
		set := x.set().Part(subj)
		list = append(list, audit.Scope{ID: account + " subject " + set.String(), Account: account, Set: set})
	}
	return list
}

// changed asks for a write within a time, if there was a change. The caller holds a.mu.
func (a *audits) changed(was bool, within time.Duration) {
	if due := time.Now().Add(within); was && (a.due.IsZero() || due.Before(a.due)) {
		a.due = due
	}
}

// save writes the changes that are due by a time.
func (a *audits) save(by time.Time) error {
	a.saving.Lock()
	defer a.saving.Unlock()
	a.mu.Lock()
	if a.due.IsZero() || a.due.After(by) {
		a.mu.Unlock()
		return nil
	}
	doc, err := json.Marshal(a.targets)
	a.due = time.Time{}
	a.mu.Unlock()
	if err == nil {
		err = a.states.Put(auditsKey, doc)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.changed(err != nil, dropsEvery)
	return err
}

// addTo gives the first export to each stream of the hub its audit.
func (a *audits) addTo(list []ExportStatus) {
	a.mu.Lock()
	defer a.mu.Unlock()
	given := map[string]bool{}
	for i := range list {
		to, _ := plan.CutRawRow(list[i].To)
		if given[to] {
			continue
		}
		given[to], list[i].Audit = true, &fleet.Audit{}
		if t := a.targets[to]; t != nil {
			list[i].Audit = t.Report()
		}
	}
}

// auditStall records that the export cannot start. refused is as in [audit.Target.Stall].
func (x *exporter) auditStall(refused bool) {
	a := x.sender.audits
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, scope := range x.conf.scopes(nil) {
		a.changed(a.targets[x.dest.to].Stall(scope.ID, refused), 0)
	}
}

// unaudited returns the export's sources that have not read src so far.
func (x *exporter) unaudited(src export.Source, now time.Time) []audit.Scope {
	a, uid := x.sender.audits, exportdata.UID(src.UID()).String()
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.DeleteFunc(x.conf.scopes(src), func(s audit.Scope) bool { return a.targets[x.dest.to].Continue(s.ID, uid, now) })
}

// auditStart looks for what the export has missed before it began to read src. Its ledger must follow src already.
func (x *exporter) auditStart(src export.Source) error {
	scopes := x.unaudited(src, wallClock())
	if len(scopes) == 0 || x.draining() || x.overlapped() {
		return nil
	}
	lists, err := x.sender.unstored()
	if err != nil {
		return err
	}
	entries, stream := slices.Concat(slices.Collect(maps.Values(lists))...), x.ledger.Inspect(src)
	a := x.sender.audits
	a.mu.Lock()
	for _, scope := range scopes {
		a.targets[x.dest.to].Start(scope, stream, entries, wallClock())
	}
	x.auditIntake(src, lists)
	a.changed(true, 0)
	a.mu.Unlock()
	_ = a.save(time.Now()) // saveLedgers tries again; a full disk must not stop the export that empties it
	return nil
}

// unstored returns each node's list of unstored messages. In a cluster it waits for the other nodes.
func (s *Sender) unstored() (byNode map[string][]unstored.Entry, _ error) {
	if replicas, is := s.opts.Sources.(export.Replicas); is {
		return replicas.CollectUnstored()
	}
	return map[string][]unstored.Entry{"": s.opts.Unstored()}, nil
}

// auditRunning notes which exports still run. Outside a cluster it also counts their dropped messages.
func (s *Sender) auditRunning() {
	now := wallClock()
	for _, x := range s.exports {
		if src := x.named(); src != nil {
			x.unaudited(src, now)
		}
	}
	if _, clustered := s.opts.Sources.(export.Replicas); !clustered {
		_ = s.auditDrops() // only other nodes can fail
	}
}

// named returns the stream that the export names, or nil.
func (x *exporter) named() export.Source {
	if x.conf.Stream == "" {
		return nil
	}
	if src, ok := x.sender.opts.Sources.Stream(x.conf.Account, x.conf.Stream); ok {
		return src
	}
	return nil
}

// auditDrops counts the acknowledged messages that were dropped on exported subjects.
func (s *Sender) auditDrops() error {
	lists, err := s.unstored()
	a := s.audits
	for _, x := range s.exports {
		src := x.named()
		if x.conf.Stream != "" && src == nil { // its subjects are unknown
			continue
		}
		a.mu.Lock()
		for _, scope := range x.conf.scopes(src) {
			for node, entries := range lists {
				a.changed(a.targets[x.dest.to].CountDropped(scope, node, entries), dropsEvery)
			}
		}
		if err == nil {
			x.auditIntake(src, lists)
		}
		a.mu.Unlock()
	}
	return err
}

// auditIntake counts what a named stream has missed, because its subjects were edited. The caller holds a.mu.
func (x *exporter) auditIntake(src export.Source, lists map[string][]unstored.Entry) {
	if x.conf.Stream == "" || x.conf.Results {
		return
	}
	a, uid := x.sender.audits, exportdata.UID(src.UID()).String()
	lost, edited := a.targets[x.dest.to].CountUncaptured(x.conf.scopes(src)[0], uid, lists, wallClock())
	a.changed(lost, dropsEvery)
	a.changed(edited, 0)
}

// Unstored returns those entries of this node's list that concern the hub. MQTT messages outside every export do not,
// unless they were acknowledged and dropped.
func (s *Sender) Unstored(now time.Time) []unstored.Entry {
	entries := unstored.Shown(s.opts.Unstored(), now)
	if len(entries) == 0 {
		return nil
	}
	var scopes []audit.Scope
	for _, x := range s.exports {
		scopes = append(scopes, x.conf.scopes(x.named())...)
	}
	return slices.DeleteFunc(entries, func(e unstored.Entry) bool {
		exported := slices.ContainsFunc(scopes, func(s audit.Scope) bool { return e.Within(s.Account, s.Set) })
		return !exported && !e.Dropped() && e.Cause != unstored.NoResponders
	})
}
