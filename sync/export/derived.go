package export

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"petiole/internal/access/accounts"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/service"
)

// A derived stream has the results of an export's rule, and the state of its reducer. This file
// creates such streams, and winds them up when their rules end.

// Rule describes an export with a rule.
type Rule struct {
	Readings Spec          // the half that ends at the reducer
	Results  SubjectExport // the half that sends the derived stream
	Text     string
}

// Deriver is implemented by Sources that have derived streams.
type Deriver interface {
	// Derive returns the rule's derived stream, which it creates if necessary.
	Derive(*Rule) (*jetstream.Stream, error)
	// DeleteEnded deletes the derived streams whose rules have ended, and in which no result waits.
	// It calls count before each deletion, so that the ledgers see the stream's last state.
	DeleteEnded(rules []Rule, count func()) error
}

var _ Deriver = engine{}

func (s engine) Derive(r *Rule) (st *jetstream.Stream, err error) {
	c := &r.Results
	name := plan.ReducedStream(c.To)
	st, ok := s.e.StreamOf(c.account(), name)
	if ok {
		return st, CheckDerived(st)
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

// CheckDerived returns an error if src has only the name of a derived stream.
func CheckDerived(src Source) error {
	if st, ok := src.(*jetstream.Stream); ok && !st.SharedConfig().IsDerived() {
		return fmt.Errorf("the rule needs the name %s for its results, and an application's stream has it: delete that stream, or export to another one", st.Name())
	}
	return nil
}

// HasReadings reports whether the edge has created src to capture the readings of a rule.
func HasReadings(src Source) bool {
	st, ok := src.(*jetstream.Stream)
	return ok && plan.IsRawRow(strings.TrimSuffix(captureOf(st), handedOver))
}

// HasDerived reports whether an export to the hub's stream to has a derived stream, which may be
// offline.
func HasDerived(e *jetstream.Engine, account, to string) bool {
	account = cmp.Or(account, accounts.Global)
	if st, ok := e.StreamOf(account, plan.ReducedStream(to)); ok {
		return st.SharedConfig().IsDerived()
	}
	spec, ok := e.OfflineSpec(account, plan.ReducedStream(to))
	return ok && spec.Config.IsDerived()
}

// targetOf returns the hub's stream for which st has results, or "".
func targetOf(st *jetstream.Stream) string { return st.SharedConfig().Metadata[api.MetaDerived] }

// ruleOf returns the rule that fills a derived stream, or nil.
func ruleOf(st *jetstream.Stream, rules []Rule) *Rule {
	if i := slices.IndexFunc(rules, func(r Rule) bool { return r.Results.account() == st.Account() && r.Results.To == targetOf(st) }); i >= 0 {
		return &rules[i]
	}
	return nil
}

// SettleRules makes the derived streams match the configured rules. Call it before [InheritBacklog]
// and [Settle], which pass unreduced readings on to other exports.
func SettleRules(e *jetstream.Engine, rules []Rule, log *slog.Logger) {
	states := Meta(e.Meta()).(meta)
	defer states.Close() // nothing was written lazily, so an error of Close does not matter
	store := &ledgerStore{states: states, log: log}
	for _, st := range e.Streams() {
		if targetOf(st) == "" {
			continue
		}
		if err := settleDerived(e, st, ruleOf(st, rules), store); err != nil {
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
func settleDerived(e *jetstream.Engine, st *jetstream.Stream, rule *Rule, store *ledgerStore) error {
	r, err := loadReduction(st)
	if err != nil {
		return err
	}
	restored := r.core != nil && r.Restore != store.lastRestore()
	if restored {
		r.Restore, r.BackupEnds = store.lastRestore(), map[string]uint64{}
	}
	for _, raw := range e.StreamsOf(st.Account()) {
		h, held := holdFor(raw, plan.RawRow(targetOf(st)))
		if held && restored {
			r.BackupEnds[uidOf(raw)] = raw.Opened()
		}
		// A crash may have left the hold behind. An heir would then send reduced readings.
		if p, _ := r.position(uidOf(raw)); held && p.Through > h.Through {
			h.Through = p.Through
			if err := raw.Hold(&h); err != nil {
				return err
			}
		}
	}
	switch {
	case r.Ended: // a crash may have kept this from the ledger
		return store.endReduction(r.Ledger, r.totals())
	case r.Step > 0 && (rule == nil || r.core != nil && r.Ledger != rule.key()):
		r.Sent = acknowledged(store.states, st, targetOf(st))
		if err := r.end(); err != nil {
			return err
		}
		return store.endReduction(r.Ledger, r.totals())
	case restored:
		return r.write(context.Background(), r.take(), service.IntoReserve)
	}
	return nil
}

// key returns the key of the readings' ledger.
func (r *Rule) key() string {
	s := r.Readings
	s.Account = shortAccount(s.Account)
	return s.key()
}

func (s engine) DeleteEnded(rules []Rule, count func()) (err error) {
	for _, st := range s.e.Streams() {
		if targetOf(st) == "" || ruleOf(st, rules) != nil {
			continue
		}
		r, failed := loadReduction(st)
		if failed != nil || r.core != nil { // SettleRules has logged why the rule could not end
			continue
		}
		h, held := holdFor(st, targetOf(st))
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
