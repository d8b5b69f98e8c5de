package export

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/service"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/reduce"
)

// A derived stream has the results of an export's rule, and the state of its reducer. This file
// creates such streams, and winds them up when their rules end.

// Rule describes an export with a rule.
type Rule struct {
	Readings Spec          // the half that ends at the reducer
	Results  SubjectExport // the half that sends the derived stream
	Text     string
	// Audience changes when the hub's readers may no longer have the values that the rule has sent.
	Audience string
	// Edited is when the hub has last changed the plan, in Unix nanoseconds, or 0. Run time counts up to then.
	Edited int64
}

// Deriver is implemented by Sources that have derived streams.
type Deriver interface {
	// Derive returns the rule's derived stream, which it creates if necessary.
	Derive(*Rule) (*jetstream.Stream, error)
	// Certificates finds the births of Sparkplug in the rule's account.
	Certificates(*Rule) reduce.Certificates
	// DeleteEnded deletes the derived streams whose rules have ended, and in which no result waits or is kept.
	// It calls count before each deletion, so that the ledgers see the stream's last state.
	DeleteEnded(rules []Rule, count func()) error
}

var _ Deriver = engine{}

func (s engine) Derive(r *Rule) (st *jetstream.Stream, err error) {
	c := &r.Results
	name := plan.ReducedStream(c.To)
	st, ok := s.e.StreamOf(c.account(), name)
	if ok {
		return st, checkDerived(st)
	}
	cfg := api.StreamConfig{Name: name, Description: "results for the export to " + c.To, Metadata: map[string]string{api.MetaDerived: c.To}}
	s.e.Place(func(p jetstream.Placer) {
		st, err = p.Create(c.account(), &cfg, jetstream.Plan{Holds: []Hold{c.Hold(&Location{})}})
	})
	if err != nil {
		return nil, fmt.Errorf("the readings wait, because stream %s for the rule's results is not available: %w", name, err)
	}
	return st, nil
}

// checkDerived returns an error if st has only the name of a derived stream.
func checkDerived(st *jetstream.Stream) error {
	if !st.SharedConfig().IsDerived() {
		return fmt.Errorf("the rule needs the name %s for its results, and an application's stream has it: delete that stream, or export to another one", st.Name())
	}
	return nil
}

// HasReadings reports whether the edge has created src to capture the readings of a rule.
func HasReadings(src Source) bool {
	st, ok := src.(*jetstream.Stream)
	return ok && plan.IsRawRow(strings.TrimSuffix(captureOf(st), handedOver))
}

// HasOrigins reports whether src is a mirror or has sources.
func HasOrigins(src Source) bool {
	st, ok := src.(*jetstream.Stream)
	return ok && len(st.SharedConfig().Origins()) > 0
}

// FilledByEdges reports whether edges export to src.
func FilledByEdges(src Source) bool {
	st, ok := src.(interface{ Ingests() bool })
	return ok && st.Ingests()
}

// InMemory reports whether src is a memory stream.
func InMemory(src Source) bool {
	st, ok := src.(*jetstream.Stream)
	return ok && st.SharedConfig().Storage == api.MemoryStorage
}

// Expires reports whether src has a maximum age.
func Expires(src Source) bool {
	st, ok := src.(*jetstream.Stream)
	return ok && st.SharedConfig().MaxAge > 0
}

// DerivedFor returns the sorted names of the derived streams whose results go to the hub's stream to.
// Its own may be offline.
func DerivedFor(e *jetstream.Engine, account, to string) (names []string) {
	account = cmp.Or(account, accounts.Global)
	for _, st := range e.StreamsOf(account) {
		if targetOf(st) == "" {
			continue
		}
		if h, held := resultsHold(st); targetOf(st) == to || held && h.To == to {
			names = append(names, st.Name())
		}
	}
	if spec, ok := e.OfflineSpec(account, plan.ReducedStream(to)); ok && spec.Config.IsDerived() {
		names = append(names, spec.Config.Name)
	}
	slices.Sort(names)
	return names
}

// targetOf returns the hub's stream for which st has results, or "".
func targetOf(st *jetstream.Stream) string { return st.SharedConfig().Metadata[api.MetaDerived] }

// ruleOf returns the rule that fills a derived stream, or nil.
func ruleOf(st *jetstream.Stream, rules []Rule) *Rule {
	fills := func(r Rule) bool { return r.Results.account() == st.Account() && r.Results.To == targetOf(st) }
	if i := slices.IndexFunc(rules, fills); i >= 0 {
		return &rules[i]
	}
	return nil
}

// HeirOf returns the export of results that takes over from an export whose rule has ended.
type HeirOf func(ended Spec) (SubjectExport, bool)

// SettleRules makes the derived streams match the configured rules. Call it before [InheritBacklog]
// and [Settle], which pass unreduced readings on to other exports.
func SettleRules(e *jetstream.Engine, rules []Rule, heirOf HeirOf, log *slog.Logger) {
	states := Meta(e.Meta()).(meta)
	defer states.Close() // nothing was written lazily, so an error of Close does not matter
	store := &ledgerStore{states: states, log: log}
	if err := store.noteBackup(e); err != nil {
		log.Warn("the backlog of the restored backup is not recorded; a new rule may reduce readings that the hub has", "err", err)
	}
	for _, st := range e.Streams() {
		if targetOf(st) == "" {
			continue
		}
		if err := settleDerived(e, st, ruleOf(st, rules), heirOf, store); err != nil {
			log.Error("the state of an export's rule cannot be brought up to date; the next start tries again", "stream", label(st), "err", err)
		}
	}
	for i := range rules {
		if _, err := (engine{e}).Derive(&rules[i]); err != nil { // the reducer retries and reports the error
			log.Debug("a rule has no derived stream yet", "err", err)
		}
	}
}

// settleDerived prepares one derived stream. rule is nil if it has none any more.
func settleDerived(e *jetstream.Engine, st *jetstream.Stream, rule *Rule, heirOf HeirOf, store *ledgerStore) error {
	r, err := loadReduction(st)
	if err != nil {
		return err
	}
	restored := r.core != nil && r.Restore != store.lastRestore()
	if restored {
		r.Restore, r.BackupEnds = store.lastRestore(), map[string]uint64{}
	}
	streams, row := e.StreamsOf(st.Account()), plan.RawRow(targetOf(st))
	for _, raw := range streams {
		if _, held := holdFor(raw, row); held && restored {
			r.BackupEnds[uidOf(raw)] = raw.Opened()
		}
	}
	replaced := rule == nil || r.core != nil && r.Ledger != rule.key()
	ends := !r.Ended && r.Step > 0 && replaced
	givesUp := func(p position) bool {
		reselected := p.Only != nil && rule != nil && !slices.Equal(p.Only, rule.Readings.Subjects)
		return ends || r.Ended || reselected
	}
	if !ends && !restored && r.noteStart(streams, store) {
		if err := r.writeNow(); err != nil {
			store.log.Debug("a rule has not recorded its start", "stream", label(st), "err", err)
		}
	}
	switch {
	case ends && r.core != nil && r.BackupEnds != nil:
		err = r.finishBackup(streams)
	case restored:
		err = r.write(context.Background(), r.take(), service.IntoReserve)
	case r.core == nil || r.BackupEnds != nil || r.core.Rule().Every == 0:
	case ends || r.core.Rule().String() != rule.Text || slices.ContainsFunc(r.Positions, givesUp):
		err = r.redoLostRecord(streams)
	}
	if err != nil {
		return err
	}
	keeps := func(p position) bool { return !givesUp(p) }
	if err := store.remember(slices.DeleteFunc(slices.Clone(r.Positions), keeps)); err != nil {
		store.log.Warn("the readings that a rule has reduced are not recorded; another rule may reduce them again; free some space and reload", "stream", label(st), "err", err)
	}
	for _, raw := range streams { // a crash may have left a hold behind, and an heir would then send reduced readings
		h, held := holdFor(raw, row)
		if p, _ := r.position(uidOf(raw)); held && p.Through > h.Through {
			h.Through = p.Through
			if err := raw.Hold(&h); err != nil {
				return err
			}
		}
	}
	sent := r.Sent
	if h, held := resultsHold(st); held {
		r.Sent = max(h.Through, acknowledged(store.states, st, h.To))
	}
	switch {
	case ends:
		err = r.end()
	case !r.Ended && r.core != nil:
		if err := store.catchUpReduction(r.totals(), &r.progress); err != nil { // the reducer corrects the counts later
			store.log.Debug("a rule's ledger is behind", "stream", label(st), "err", err)
		}
		return nil
	case !r.Ended:
		return nil
	case r.Sent != sent: // the hold may be about to end
		err = r.write(context.Background(), r.take(), service.IntoReserve)
	}
	if err != nil {
		return err
	}
	err = store.endReduction(r.Ledger, r.totals(), &r.progress)
	if rule != nil {
		err = errors.Join(err, store.moveReduction(r.Ledger, rule.spec()))
	}
	return errors.Join(err, r.passResults(heirOf, store))
}

// resultsHold returns the hold of the export that sends a derived stream.
func resultsHold(st *jetstream.Stream) (Hold, bool) {
	for _, h := range st.Holds() {
		if h.Rules&command.HoldFrees != 0 {
			return h, true
		}
	}
	return Hold{}, false
}

// passResults gives the last results of an ended rule to its heir.
func (r *Reduction) passResults(heirOf HeirOf, store *ledgerStore) error {
	st := r.derived
	var ended Spec
	_, _ = store.get(recordPrefix+r.Ledger, &ended) // get logs the error
	ended.Account, ended.To = st.Account(), targetOf(st)
	heir, found := heirOf(ended)
	if !found {
		return nil
	}
	if old, held := resultsHold(st); held && old.To != heir.To {
		old.Rules = command.HoldEnds
		if err := st.Hold(&old); err != nil {
			return err
		}
	}
	if _, held := holdFor(st, heir.To); held {
		return nil
	}
	h := heir.Hold(&Location{})
	h.Through = r.Sent
	rejoin(store.states, st, h.To, h.Through, store.log)
	return errors.Join(st.Hold(&h), r.doubtRepeated(h.To, store))
}

// spec names the readings' ledger.
func (r *Rule) spec() *Spec {
	s := r.Readings
	s.Account = accounts.Short(s.Account)
	return &s
}

func (r *Rule) key() string { return r.spec().key() }

// keepsResults reports whether an heir's hold keeps results that the hub has. The default keep ends
// with the last rule.
func keepsResults(st *jetstream.Stream, rules []Rule) bool {
	h, held := resultsHold(st)
	fills := func(r Rule) bool { return r.Results.account() == st.Account() && r.Results.To == h.To }
	reduces := slices.ContainsFunc(rules, fills)
	return held && st.State().Msgs > 0 && (reduces || h.Rules&command.HoldYields == 0)
}

func (s engine) DeleteEnded(rules []Rule, count func()) (err error) {
	for _, st := range s.e.Streams() {
		if targetOf(st) == "" || ruleOf(st, rules) != nil || keepsResults(st, rules) {
			continue
		}
		r, failed := loadReduction(st)
		if failed != nil || r.core != nil { // SettleRules has logged why the rule could not end
			continue
		}
		h, held := resultsHold(st)
		if !held {
			h.Through = r.Sent
		}
		if waiting, _ := st.Pending(nil, h.Through); waiting == 0 {
			count()
			err = errors.Join(err, st.Delete())
		}
	}
	return err
}
