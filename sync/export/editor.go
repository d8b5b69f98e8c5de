package export

import (
	"log/slog"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
)

// Editor changes the streams that exports by subject use. An edge changes them in its engine, and a
// clustered site through its cluster. When a method returns nil, this node's stream shows the change.
type Editor interface {
	// Configs lists the streams of an account, also those that this node cannot read now.
	Configs(account string) []api.StreamConfig
	// Place calls fn while no other call of Place runs.
	Place(fn func(Placer))
	Hold(*jetstream.Stream, *Hold) error
	// Update changes a stream without giving it subjects.
	Update(*jetstream.Stream, func(*api.StreamConfig)) error
	// Discard deletes a capture stream that is closed and empty, or leaves it.
	Discard(*jetstream.Stream) (deleted bool, err error)
}

// Placer gives subjects to capture streams, as [jetstream.Placer] does.
type Placer interface {
	Create(account string, cfg *api.StreamConfig, plan jetstream.Plan) error
	Reconfigure(*jetstream.Stream, func(*api.StreamConfig), jetstream.Plan) error
	Rearrange(fn func(Placer)) error
}

// EngineEditor returns the editor of an engine that belongs to no cluster.
func EngineEditor(e *jetstream.Engine) Editor { return engineEditor{e} }

type engineEditor struct{ e *jetstream.Engine }

// Configs includes the streams that are offline for repair, because their subjects are still taken.
func (d engineEditor) Configs(account string) (list []api.StreamConfig) {
	for _, st := range d.e.StreamsOf(account) {
		list = append(list, st.Config())
	}
	for _, offline := range d.e.OfflineStreams() {
		if spec, ok := d.e.OfflineSpec(offline.Account, offline.Name); ok && offline.Account == account {
			list = append(list, spec.Config)
		}
	}
	return list
}

func (d engineEditor) Place(fn func(Placer)) {
	d.e.Place(func(p jetstream.Placer) { fn(enginePlacer{p}) })
}

func (engineEditor) Hold(st *jetstream.Stream, h *Hold) error { return st.Hold(h) }

func (engineEditor) Update(st *jetstream.Stream, change func(*api.StreamConfig)) error {
	return st.Reconfigure(change)
}

func (engineEditor) Discard(st *jetstream.Stream) (bool, error) { return true, st.Delete() }

type enginePlacer struct{ jetstream.Placer }

func (p enginePlacer) Create(account string, cfg *api.StreamConfig, plan jetstream.Plan) error {
	_, err := p.Placer.Create(account, cfg, plan)
	return err
}

func (p enginePlacer) Rearrange(fn func(Placer)) error {
	return p.Placer.Rearrange(func(p jetstream.Placer) { fn(enginePlacer{p}) })
}

// Captures runs the exports by subject of a clustered site.
type Captures struct{ s locator }

// NewCaptures is [SubjectSources] for a cluster. e has this node's replicas.
func NewCaptures(e *jetstream.Engine, edit Editor, choices []SubjectExport, named Named) Captures {
	return Captures{locator{engine{e}, edit, choices, named}}
}

// Find implements [Finder].
func (c Captures) Find(x *SubjectExport) (Location, error) { return c.s.Find(x) }

// Settle is like the function [Settle]. states has the exports' positions.
func (c Captures) Settle(states StateStore, log *slog.Logger) {
	c.s.edit.Place(func(p Placer) { c.s.settle(p, states, log) })
}
