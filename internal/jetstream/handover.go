package jetstream

import (
	"errors"
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// A capture stream is one that the edge creates to store an export's subjects while no other stream
// does. When a new or changed stream (the heir) wants those subjects, the capture stream hands them
// over without losing or duplicating a message:
//
//	1. The capture stream removes the subjects from its configuration, but still stores their messages.
//	2. The heir gets its configuration and the exports' retention holds, but does not subscribe to the new subjects.
//	3. The broker switches the subjects to the heir in one step.
//
// The subjects in the two configurations never overlap. A crash between the steps leaves subjects
// without a stream, and the next start adds them to a capture stream again.

// Plan describes what has to happen when a stream gets a new configuration, so that exports to a
// hub miss no message.
type Plan struct {
	Donors []*Stream      // the capture streams (see Placer) that must give up subjects, because the new configuration overlaps them
	Holds  []command.Hold // the exports' retention holds, which the stream must have before it takes over the donors' subjects

	partOf rearrangement // nil outside Placer.Rearrange
}

// Planner returns the plan for a configuration, or an error to refuse it. It may read streams, but
// must not change them.
type Planner func(account string, cfg *api.StreamConfig) (Plan, error)

// OnSubjects sets the planner for the streams that clients create or update.
func (e *Engine) OnSubjects(p Planner) { e.admin.planner.Store(&p) }

// Placer creates and changes capture streams, which store an export's subjects while no other
// stream does.
type Placer struct {
	a      *admin
	partOf rearrangement // nil outside Rearrange
}

// Place runs fn while no client creates or updates a stream, so fn never sees subjects in the
// middle of a move between two streams.
func (e *Engine) Place(fn func(Placer)) {
	e.admin.placing.Lock()
	defer e.admin.placing.Unlock()
	fn(Placer{a: e.admin})
}

// Create creates a stream. The stream takes over subjects from the plan's donors, and gets the
// plan's holds.
func (p Placer) Create(account string, cfg *api.StreamConfig, plan Plan) (*Stream, error) {
	acc := p.a.accounts.Get(account)
	if !acc.Enabled() {
		return nil, api.ErrNotEnabledForAccount
	}
	s, _, err := p.a.createLocal(acc, cfg, p.planner(plan))
	return s, err
}

// Reconfigure changes a stream. The stream takes over subjects from the plan's donors, and gets the
// plan's holds.
func (p Placer) Reconfigure(s *Stream, change func(*api.StreamConfig), plan Plan) error {
	p.a.mu.Lock()
	defer p.a.mu.Unlock()
	return p.a.reconfigureLocked(s, change, p.planner(plan))
}

func (p Placer) planner(plan Plan) Planner {
	plan.partOf = p.partOf
	return func(string, *api.StreamConfig) (Plan, error) { return plan, nil }
}

// NoSubjects returns the placeholder subject list for a capture stream (see [Placer]) that is to
// store no more messages.
func NoSubjects(stream string) []string { return []string{stream} }

// plan returns what exports need for a stream's new configuration. The plan is empty if no planner
// is set.
func (a *admin) plan(account string, cfg *api.StreamConfig) (Plan, error) {
	if p := a.planner.Load(); p != nil {
		return (*p)(account, cfg)
	}
	return Plan{}, nil
}

// inherits implements [service.Env.Inherits].
func (a *admin) inherits(id accounts.StreamID) bool {
	heir := a.heir.Load()
	return heir != nil && *heir == id
}

// handover moves subjects from capture streams to a new or changed stream, as a Plan describes. The
// admin's lock is held throughout.
type handover struct {
	Plan
	a   *admin
	acc *tenant.Account
	cfg *api.StreamConfig // the configuration of the stream that takes over the subjects
}

// planHandover prepares a handover. It refuses subjects that another stream has and does not give
// up. plan may be nil.
func (a *admin) planHandover(acc *tenant.Account, cfg *api.StreamConfig, plan Planner) (h *handover, err error) {
	h = &handover{a: a, acc: acc, cfg: cfg}
	if plan != nil {
		if h.Plan, err = plan(acc.Name(), cfg); err != nil {
			return nil, err
		}
	}
	if len(h.Donors) == 0 {
		return h, a.checkOverlap(acc, cfg)
	}
	for id, taken := range a.streams.subjects {
		gives := slices.ContainsFunc(h.Donors, func(s *Stream) bool { return s.replica.ID == id })
		if id.Account == acc.Name() && id.Name != cfg.Name && !gives && taken.Overlaps(cfg.Intake()) {
			return nil, api.ErrStreamSubjectOverlap
		}
	}
	return h, nil
}

// hold adds the exports' retention holds to the stream that takes over the subjects.
func (h *handover) hold(s *Stream) {
	for i := range h.Holds {
		if err := s.Hold(&h.Holds[i]); err != nil { // not fatal: the export later adds this retention hold itself
			h.a.log.Warn("a stream does not keep messages for its export yet", "err", err)
		}
	}
}

// donation records the subjects that one capture stream (see Placer) has given up to another
// stream.
type donation struct {
	from   *Stream
	intake *service.Intake
	had    []string // the capture stream's subjects before the handover
	subs   []*broker.Subscription
}

// run moves the subjects from the capture streams to the stream that configure creates or changes.
// If configure fails, the capture streams get their subjects back.
func (h *handover) run(configure func() error) error {
	if h.partOf == nil && len(h.Donors) == 0 && len(h.Holds) == 0 { // the zero value too
		return configure()
	}
	a, id := h.a, accounts.StreamID{Account: h.acc.Name(), Name: h.cfg.Name}
	if h.partOf != nil {
		h.partOf.add(id)
		return a.withoutSubscribing(id, configure)
	}
	gifts, err := h.collect()
	if err == nil {
		err = a.checkOverlap(h.acc, h.cfg)
	}
	if err == nil {
		err = a.withoutSubscribing(id, configure)
	}
	if err == nil || len(gifts) > 0 { // otherwise nothing has changed, and the signal would make an export retry at once
		defer a.watchers.changed()
	}
	if err != nil {
		if back := h.giveBack(gifts); back != nil { // not fatal: the export later adds its subjects to a capture stream again
			a.log.Warn("a capture stream has given up subjects that no stream has taken", "err", back)
		}
		return err
	}
	var subs []*broker.Subscription
	for _, g := range gifts {
		subs = append(subs, g.subs...)
	}
	heir, err := h.inherit(id, subs)
	if err != nil {
		return err
	}
	for _, g := range gifts {
		g.intake.Forward(heir)
	}
	return a.awaitStored()
}

// withoutSubscribing creates or changes a stream, and leaves its subscriptions as they are.
func (a *admin) withoutSubscribing(id accounts.StreamID, configure func() error) error {
	a.heir.Store(&id)
	defer a.heir.Store(nil)
	return configure()
}

// awaitStored waits until the capture streams have stored their last messages, so that exports see them.
func (a *admin) awaitStored() error {
	if err := a.order.Commit(); err != nil {
		return err
	}
	return a.order.Sync()
}

// collect takes from each capture stream's configuration the subjects that overlap those of the new
// configuration.
func (h *handover) collect() (gifts []donation, _ error) {
	for _, s := range h.Donors {
		svc := s.serving()
		if svc == nil {
			return gifts, api.ErrStreamSubjectOverlap
		}
		had := s.SharedConfig().Intake()
		kept := slices.DeleteFunc(slices.Clone(had.Subjects), func(subj string) bool { return had.Part(subj).Overlaps(h.cfg.Intake()) })
		if len(kept) == 0 {
			kept = NoSubjects(s.Name())
		}
		gifts = append(gifts, donation{s, svc.Intake, had.Subjects, svc.Intake.Detach(kept)})
		if err := h.a.reconfigureLocked(s, func(cfg *api.StreamConfig) { cfg.Subjects = kept }, nil); err != nil {
			return gifts, err
		}
	}
	return gifts, nil
}

// giveBack returns the subjects that collect has taken to their capture streams.
func (h *handover) giveBack(gifts []donation) (err error) {
	for _, g := range gifts {
		id := g.from.replica.ID
		undone := h.a.withoutSubscribing(id, func() error {
			return h.a.reconfigureLocked(g.from, func(cfg *api.StreamConfig) { cfg.Subjects = g.had }, nil)
		})
		_, back := h.inherit(id, g.subs)
		err = errors.Join(err, undone, back)
	}
	return err
}

// inherit transfers the capture streams' broker subscriptions to the stream identified by id. If
// that is not possible, it closes the subscriptions.
func (h *handover) inherit(id accounts.StreamID, subs []*broker.Subscription) (*service.Intake, error) {
	_, svc, err := h.a.streams.serving(id.Account, id.Name)
	if err == nil {
		if err = svc.Intake.Inherit(subs); err == nil {
			return svc.Intake, nil
		}
	}
	for _, sub := range subs {
		sub.Close()
	}
	return nil, err
}
