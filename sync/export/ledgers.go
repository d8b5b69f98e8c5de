package export

import (
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/nats/access/accounts"
)

// Spec names an export as it is configured.
type Spec struct {
	Account  string   `json:"account,omitempty"` // empty: the global account
	Stream   string   `json:"stream,omitempty"`  // empty for an export by subject
	Subjects []string `json:"subjects,omitempty"`
	To       string   `json:"to"`
	// These are as in [SubjectExport].
	RawTo     string `json:"raw_to,omitempty"`
	Unreduced bool   `json:"unreduced,omitempty"`
}

// key returns the name under which the export's ledger is stored. It omits the subjects, so an
// export by subject keeps its ledger when they change.
func (s *Spec) key() string { return accounts.Label(s.Account, s.Stream) + ">" + s.To }

// same reports whether two configured exports are counted in the same ledger.
func (s *Spec) same(o *Spec) bool {
	return s.Account == o.Account && s.Stream == o.Stream && s.To == o.To
}

// Ledgers keeps the [fleet.Ledger] of each export of an edge, and of former exports that have left
// messages or losses behind. It is safe for concurrent use.
type Ledgers struct {
	sources Sources
	store   ledgerStore
	log     *slog.Logger
	specs   []Spec
	stale   atomic.Bool // streams, or their rules for keeping unsent messages, may have changed since the last update

	mu      sync.Mutex
	backup  backup
	history ruleHistory
	records []*record // the records of the configured exports, then those of exports removed from the configuration
	rows    []*Ledger // one for each configured export, then one for each removed export that has waiting messages or recent losses or refusals, or that the hub may yet lose
}

// reportFormer is how long after its last message a removed export is reported. A hub that is restored to
// an earlier backup learns from that report what it has lost.
const reportFormer = 30 * 24 * time.Hour

// OpenLedgers reads the ledgers and brings them up to date. Call it after [Settle], and before
// anything is sent.
func OpenLedgers(sources Sources, states StateStore, specs []Spec, log *slog.Logger) *Ledgers {
	ls := &Ledgers{sources: sources, store: ledgerStore{states: states, log: log}, log: log}
	for _, s := range specs {
		s.Account = accounts.Short(s.Account)
		r := ls.record(&s)
		ls.specs = append(ls.specs, s)
		ls.rows = append(ls.rows, &Ledger{all: ls, record: r, first: r.retired})
		if r.retired {
			r.Spec, r.retired = s, false
		}
	}
	for _, s := range ls.store.index() {
		ls.record(&s)
	}
	_, _ = ls.store.get(backupKey, &ls.backup) // get logs the error
	_, _ = ls.store.get(historyKey, &ls.history)
	inheritLatest(ls.records)
	now := time.Now()
	ls.doubtUnsynced(now)
	ls.Changed()
	ls.Update(now)
	for _, r := range ls.records {
		row := &Ledger{all: ls, record: r, first: true}
		v := row.view()
		former := r.retired && !plan.IsRawRow(r.To) && now.Sub(v.LastMessage) < reportFormer && v.KnownDamage == 0 // the hub would list one with damage
		hubMayLose := v.Counts.Stored > 0 && (former || slices.ContainsFunc(ls.records, r.precedes))
		if r.retired && v.Relevant(now) || hubMayLose {
			ls.rows = append(ls.rows, row)
		}
	}
	return ls
}

// record returns an export's stored counts, loading or creating them if needed. A record that it
// has to load or create is marked as retired, which means not configured.
func (ls *Ledgers) record(s *Spec) *record {
	for _, r := range ls.records {
		if r.same(s) {
			return r
		}
	}
	r := ls.store.read(s)
	ls.records = append(ls.records, r)
	return r
}

// Rows returns a ledger for each configured export, in order, and then those of exports that were
// removed from the configuration.
func (ls *Ledgers) Rows() []*Ledger { return ls.rows }

// Changed records that streams were created, deleted or updated. It does not block.
func (ls *Ledgers) Changed() { ls.stale.Store(true) }

// Update brings the counts of waiting, lost and refused messages up to date from the streams.
func (ls *Ledgers) Update(now time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	auditor, audits := ls.sources.(Auditor)
	if audits {
		ls.refused(auditor.TakeRefusals(), now)
	}
	if ls.stale.Swap(false) {
		ls.locate(now)
		if audits {
			ls.discover(auditor.Holds(), now)
		}
	}
	for _, r := range ls.records {
		r.Rest.Review(now)
		r.Reducer.review(now)
		if r.HubDamage.Last.After(now) { // the clock has gone back
			r.HubDamage.Last = fleet.Second(now)
		}
		for _, l := range r.Streams {
			l.Counts.Review(now)
			if l.src != nil {
				ls.compare(r, l, false, now)
			}
		}
		r.measureRestore()
		r.noteLatest(now)
		r.report(ls.log)
	}
}

// Reported records that the edge is reporting its ledgers to a hub.
func (ls *Ledgers) Reported(now time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, r := range ls.records {
		r.reported(now)
	}
}

// SetHubDamage records how many messages the hub has lost to damage, by the exports' keys.
func (ls *Ledgers) SetHubDamage(exports map[string]uint64, now time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, r := range ls.records {
		n, listed := exports[r.key()]
		if !listed {
			continue
		}
		if n > r.HubDamage.Msgs {
			ls.log.Warn("acknowledged messages are lost to the hub: "+fleet.HubDamaged.Text(),
				"to", r.To, "messages", n-r.HubDamage.Msgs, "cause", fleet.HubDamaged.String())
			r.HubDamage.Last = fleet.Second(now)
		}
		r.HubDamage.Msgs = n
	}
}

// refused adds each publish that a stream has refused to the counts of the exports that would have
// sent the message.
func (ls *Ledgers) refused(counts map[jetstream.Refusal]uint64, now time.Time) {
	for refusal, n := range counts {
		account, stream := accounts.Short(refusal.Stream.Account), refusal.Stream.Name
		takes := func(l *streamLedger) bool {
			selected := l.Only == nil || refusal.Subject == "" || subject.MatchesAny(l.Only, refusal.Subject)
			return !l.Ended && l.Stream == stream && selected
		}
		for _, r := range ls.records {
			if !r.retired && r.Account == account && (r.Stream == stream || slices.ContainsFunc(r.Streams, takes)) {
				r.turnedAway(refusal, n, now)
			}
		}
	}
}

// turnedAway counts n publishes that the export's stream has refused, or whose IDs it knew.
func (r *record) turnedAway(why jetstream.Refusal, n uint64, now time.Time) {
	switch {
	case why.Repeat && why.Reused:
		r.Rest.Repeated += n
		r.Rest.Reused.Add(n, now)
	case why.Repeat:
		r.Rest.Repeated += n
	case why.Reused:
		r.Rest.Renumbered.Add(n, now)
	default:
		r.Rest.Refused.Add(n, now)
	}
}

// locate looks up the stream for each set of per-stream counts. If the stream was deleted, it ends
// the counting for that stream.
func (ls *Ledgers) locate(now time.Time) {
	repairer, repairs := ls.sources.(Repairer)
	for _, r := range ls.records {
		for _, l := range r.Streams {
			if l.Ended {
				continue
			}
			switch src, ok := ls.sources.Stream(r.Account, l.Stream); {
			case ok && uidOf(src) == l.UID:
				ls.attach(r, l, src, now)
			case !ok && repairs && repairer.Repairing(r.Account, l.Stream):
				l.src = nil
			case ls.moved(r, l):
				l.handOver()
			default:
				if l.src != nil {
					if t := tally(l.src, r.To, 0, true); slices.Equal(t.Hold.Subjects, l.Only) {
						l.take(t.Taken)
					}
				} else if r.crashed || ls.replicated() { // the stream may have accepted more messages after the ledger was saved
					l.Counts.Lost[fleet.Deleted].Unknown = true
					r.loseUncounted(now)
					if l.Deleting || plan.IsRawRow(r.To) {
						l.Vanished = now.Unix()
					}
				}
				r.countDeleted(l, now)
				l.end(fleet.Deleted, now)
			}
		}
	}
}

func (ls *Ledgers) replicated() bool {
	_, ok := ls.sources.(Replicas)
	return ok
}

// moved reports whether `storage move` has given l's stream to another account, and an export to the
// same hub stream still has its messages there. That export's ledger counts them from now on.
func (ls *Ledgers) moved(r *record, l *streamLedger) bool {
	in := func(account string) bool {
		src, ok := ls.sources.Stream(account, l.Stream)
		return ok && uidOf(src) == l.UID
	}
	names := func(s Spec) bool { return s.Stream == l.Stream && s.To == r.To && in(s.Account) }
	if slices.ContainsFunc(ls.specs, names) {
		return true
	}
	auditor, audits := ls.sources.(Auditor)
	holds := func(h Held) bool { return h.Stream == l.Stream && h.To == r.To && in(h.Account) }
	return audits && slices.ContainsFunc(auditor.Holds(), holds)
}

// discover starts counting for each stream that keeps messages for an export but is not being
// counted yet. Such a stream has a backlog that its export will send later, or belongs to an export
// that was removed.
func (ls *Ledgers) discover(holds []Held, now time.Time) {
	for _, h := range holds {
		if ls.configured(h.Account, h.Stream, h.To) {
			continue // the export's own exporter starts its ledger, in Ledger.Follow
		}
		src, ok := ls.sources.Stream(h.Account, h.Stream)
		if !ok || isKeeper(&h.Hold) {
			continue
		}
		r := ls.record(&Spec{Account: h.Account, Subjects: h.Subjects, To: h.To})
		if l := r.find(src); l == nil || l.Ended {
			ls.begin(r, src, h.Stream, h.Through, now)
		}
	}
}

// configured reports whether a configured export names this stream and sends it to the hub stream
// named to. If to is empty, any hub stream matches.
func (ls *Ledgers) configured(account, stream, to string) bool {
	names := func(s Spec) bool { return s.Account == account && s.Stream == stream && (to == "" || s.To == to) }
	return slices.ContainsFunc(ls.specs, names)
}

// begin starts counting an export's messages in one stream, from the hub's position through. If
// counting for that stream had ended, it resumes.
func (ls *Ledgers) begin(r *record, src Source, stream string, through uint64, now time.Time) *streamLedger {
	l := r.find(src)
	if l == nil {
		l = r.add(src, stream)
	}
	t := tally(src, r.To, 0, true)
	l.Through = max(l.Through, through, t.Hold.Through)
	t = tally(src, r.To, l.Through, false)
	l.src, l.Only, l.Taken, l.seen, l.looked = src, t.Hold.Subjects, t.Taken, t, l.Through
	l.unmarked, l.UnmarkedAt = t.Unmarked.Keys, t.Unmarked.At
	if l.Ended {
		l.Ended, l.Done = false, 0
		l.recover(t.Pending, fleet.Unexported)
		l.rebase(t.Pending)
		return l
	}
	// Sequences that were missing before the export began do not count as lost. Messages removed
	// from the start of the stream since then do.
	gone := t.Lost
	if l.Only == nil {
		gone = t.State.First - min(t.State.First, l.Through+1)
		gone -= min(gone, t.State.Last-t.Taken) // some of the sequences may never have had a message
	} else if l.Through == 0 { // nothing is sent yet, so all that the stream has accepted should still wait
		gone = max(gone, t.Taken-min(t.Taken, t.Pending))
	}
	l.rebase(t.Pending + gone)
	l.seen, l.grew = StreamTally{}, t.Pending > 0
	l.compare(&t, hintsOf(src, l.Through, true), now)
	return l
}

// attach connects the stored counts l with their stream src, after the program has started or the
// stream was repaired.
func (ls *Ledgers) attach(r *record, l *streamLedger, src Source, now time.Time) {
	if l.src == src {
		return
	}
	l.src, l.seen, l.staleKeys, l.deleted, l.unmarked = src, StreamTally{}, 0, 0, 0
	l.Deleting = false
	t := tally(src, r.To, 0, true)
	if t.Held && t.Hold.Through > l.Through && slices.Equal(t.Hold.Subjects, l.Only) {
		t = tally(src, r.To, t.Hold.Through, false)
		ls.catchUp(r, l, t.Hold.Through, &t)
	}
	l.looked = l.Through
	ls.compare(r, l, true, now)
}

// compare updates the counts l from their stream. first says that this process has not done so for
// the stream before; see [hintsOf].
func (ls *Ledgers) compare(r *record, l *streamLedger, first bool, now time.Time) {
	filtered := l.Only != nil
	t := tally(l.src, r.To, l.after(), filtered)
	if t.Stopped {
		ls.Changed()
		return
	}
	bySubject := r.Stream == "" && t.Held && !ls.configured(r.Account, l.Stream, r.To)
	byName := r.Stream != "" && !r.retired
	owned := bySubject || byName
	if !owned || !slices.Equal(t.Hold.Subjects, l.Only) {
		ls.reselect(r, l, &t, owned, now)
		return
	}
	r.countStale(l, &t, now)
	removals := func(t *StreamTally) uint64 { return t.State.Last - t.State.Msgs }
	nothingRemoved := !first && !l.recount && l.skipped == 0 && removals(&t) == removals(&l.seen)
	if l.reading || filtered && nothingRemoved {
		if t.Taken > l.Taken {
			l.take(t.Taken)
		}
		if !l.reading {
			l.looked = l.after()
		}
		return
	}
	l.recount = false
	if filtered {
		// The stream keeps changing while the subjects are counted. New messages may hide a loss
		// until the next comparison, but cannot cause a false one.
		t.Pending = selecting(l.Only).count(l.src.(Tallier), l.after())
		later := tally(l.src, r.To, 0, true)
		if later.Stopped {
			return
		}
		t.Removed, l.recount = later.Removed, later.Taken != t.Taken
	}
	var h hints
	if l.missing(t.Pending)+int64(t.Taken-min(t.Taken, l.Taken)) > 0 {
		h = hintsOf(l.src, l.looked, first)
	}
	l.compare(&t, h, now)
}

// reselect updates the counts when an export's subjects in a stream have changed, or the export no
// longer uses the stream. Waiting messages that another export takes over move to that export's
// ledger. The other messages that will no longer be sent count as lost.
func (ls *Ledgers) reselect(r *record, l *streamLedger, t *StreamTally, stays bool, now time.Time) {
	src, ok := l.src.(Tallier)
	if !ok {
		l.end(fleet.Unexported, now)
		return
	}
	after, old := l.after(), selecting(l.Only)
	past := *t
	past.Pending = old.count(src, after)
	if l.Only != nil || t.Hold.Subjects != nil {
		past.Taken = l.Taken // the old and new numbers of accepted messages cover different subjects, so their difference means nothing
	}
	l.compare(&past, hintsOf(l.src, after, true), now)
	l.rebase(past.Pending)

	others, holds := ls.heirs(r, l, src, stays)
	var passed uint64
	for _, h := range holds {
		others = others.with(selecting(h.Subjects))
		if h.To != r.To && !others.all {
			passed += old.passed(&h, src, after)
		}
	}
	l.lose(fleet.Unexported, passed+old.beyond(others, src, after), now)
	if !stays {
		if l.Only != nil && !subject.AnyOverlap(src.Config().Subjects, l.Only) { // it may take them again under a rule
			l.Done = min(l.Through, t.State.Last)
		}
		l.handOver()
		return
	}
	next := tally(l.src, r.To, after, false)
	l.recover(selecting(next.Hold.Subjects).beyond(old, src, after), fleet.Unexported, fleet.HubRestored, fleet.HubDeleted, fleet.HubDamaged)
	l.Only, l.Taken, l.seen = next.Hold.Subjects, next.Taken, next
	l.rebase(next.Pending)
}

// heirs returns what may take over the messages that wait under l: all of them, or those of the holds.
// A rule takes over nothing from its unreduced export, because it has the same readings anyway.
func (ls *Ledgers) heirs(r *record, l *streamLedger, src Tallier, stays bool) (selection, []Hold) {
	if r.Unreduced {
		named := func(s Spec) bool { return s.Account == r.Account && s.Stream == l.Stream && !plan.IsRawRow(s.To) }
		ofRule := func(h Hold) bool { return plan.IsRawRow(h.To) }
		return selection{all: !stays && slices.ContainsFunc(ls.specs, named)}, slices.DeleteFunc(src.Holds(), ofRule)
	}
	captured := src.Config().Metadata[jetstream.MetaExport] != ""
	return selection{all: captured || !stays && ls.configured(r.Account, l.Stream, "")}, src.Holds()
}

// SetDeleting records that the deletion of a stream begins or has ended, and makes the next Save of its
// ledgers durable. After a crash no comparison could count a deleted stream's messages.
func (ls *Ledgers) SetDeleting(uid exportdata.UID, deleting bool, now time.Time) {
	ls.Changed()
	ls.Update(now)
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, r := range ls.records {
		for _, l := range r.Streams {
			if l.UID == uid.String() {
				l.Deleting, r.urgent = deleting, true
			}
		}
	}
}

// Save stores the ledgers that have changed.
func (ls *Ledgers) Save(now time.Time) error { return ls.save(now, false) }

// Close brings the ledgers up to date and makes them durable. The exporters must have ended.
// It may be called again.
func (ls *Ledgers) Close() error {
	now := time.Now()
	ls.Changed()
	ls.Update(now)
	return ls.save(now, true)
}
