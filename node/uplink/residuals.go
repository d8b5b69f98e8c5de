package uplink

import (
	"cmp"
	"slices"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/transfer"
)

// forwards is [node.Hooks.Forwards]. The topmost hub overwrites messages only on request.
func (u *Uplink) forwards() bool { return u.site == nil || u.node.Config().Uplink != nil }

// residualCopies is [report.Options.ResidualCopies].
func (u *Uplink) residualCopies(exports []transfer.ExportStatus) map[string]*fleet.ResidualCopies {
	engine := u.node.Engine
	if engine == nil || len(exports) == 0 {
		return nil
	}
	all := map[string]*fleet.ResidualCopies{}
	add := func(row string, r *fleet.ResidualCopies) {
		to, _ := plan.CutRawRow(row) // a rule's results come from its readings
		all[to] = all[to].And(r)
	}
	sources := make([]completeness.ExportedStream, len(exports))
	for i := range exports {
		x := &exports[i]
		sources[i] = completeness.ExportedStream{Account: cmp.Or(x.Account, accounts.Global), Stream: x.Stream}
		add(x.To, exportResiduals(engine, x))
	}
	for _, s := range engine.Streams() { // an export by subject may have left kept copies in its former stream
		for _, h := range s.Holds() {
			add(h.To, streamResiduals(s))
		}
	}
	if u.site != nil {
		for i, r := range u.site.ResidualCopies(sources) {
			add(exports[i].To, r)
		}
	}
	return all
}

// exportResiduals describes the stream that an export names. It returns nil for the deleted stream of a removed export.
func exportResiduals(engine *jetstream.Engine, x *transfer.ExportStatus) *fleet.ResidualCopies {
	account := cmp.Or(x.Account, accounts.Global)
	s, online := engine.StreamOf(account, x.Stream)
	_, offline := engine.OfflineSpec(account, x.Stream)
	unopened := !x.Retired && !x.Active && x.Last == 0 // as while a replica catches up
	switch {
	case offline:
		return &fleet.ResidualCopies{Stay: "its stream " + x.Stream + " is offline"}
	case !online && x.Retired:
		return nil
	case !online:
		return &fleet.ResidualCopies{}
	}
	r := streamResiduals(s)
	if unopened {
		return &fleet.ResidualCopies{Keep: r.Keep, Stay: r.Stay}
	}
	return r
}

// streamResiduals says which of a stream's messages may be on disk, and for how long.
func streamResiduals(s *jetstream.Stream) *fleet.ResidualCopies {
	c, holds, name := s.SharedConfig(), s.Holds(), "its stream "+accounts.Label(s.Account(), s.Name())
	if dir := s.Quarantined(); dir != "" {
		return &fleet.ResidualCopies{Stay: "it has set damaged files aside in its store's directory " + dir}
	}
	if c.Mirror != nil || len(c.Sources) > 0 {
		return &fleet.ResidualCopies{Stay: name + " copies other streams"}
	}
	r := &fleet.ResidualCopies{GoneBefore: s.GoneBefore()}
	for _, h := range holds {
		r.Keep = max(r.Keep, h.Rules.Keep())
	}
	frees := func(h command.Hold) bool { return h.Rules&command.HoldFrees != 0 }
	switch {
	case c.Retention != api.LimitsPolicy, c.IsCapture(), slices.ContainsFunc(holds, frees): // delivery removes its messages
	case c.MaxAge > 0:
		r.Keep = max(r.Keep, c.MaxAge)
	default:
		r.Stay = name + " has no maximum age"
	}
	return r
}
