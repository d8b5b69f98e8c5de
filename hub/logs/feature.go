package logs

import (
	"context"
	"errors"
	"iter"
	"sync/atomic"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/hub/host"
	"petiole/node/ops/admin"
)

// Feature gives each listener a [Keeper], and serves `hub edges logs`.
type Feature struct {
	host.Idle
	host   *host.Host
	nodes  *host.Call[Call, Answer]
	keeper atomic.Pointer[Keeper] // of the latest listener; nil before the first
}

// NewFeature returns the feature.
func NewFeature(h *host.Host) *Feature {
	f := &Feature{host: h}
	f.nodes = host.NodeCall(h, "edges.logs", f.serve)
	return f
}

// OpenService implements [host.LinkFeature].
func (f *Feature) OpenService(*registry.Registry) host.LinkService {
	h := f.host
	k := New(Options{Store: h.Config().JetStream.StoreDir, Disk: h.Machine().Disk, Log: h.Log, CallAll: f.callAll})
	f.keeper.Store(k)
	return k
}

// EdgeCommands implements [host.Feature].
func (f *Feature) EdgeCommands(l *host.Listener) commands.Table {
	if l == nil {
		return nil
	}
	r := &reader{l, f.keeper.Load()}
	return commands.Table{admin.LogsCommand: {Role: admin.Viewer, Run: commands.Typed(r.logsOf)}}
}

// HasLines is [Keeper.HasLines]. The node must have a listener.
func (f *Feature) HasLines(device string) bool { return f.keeper.Load().HasLines(device) }

func (f *Feature) serve(ctx context.Context, c Call) (Answer, error) {
	switch k := f.keeper.Load(); {
	case k != nil:
		return k.Serve(ctx, c), nil
	case c.Keep != nil:
		return Answer{}, errors.New("this node does not listen for edges")
	}
	return Answer{}, nil // a node without edges has no copy
}

// callAll is [Options.CallAll]. A node that is down answers with an error.
func (f *Feature) callAll(ctx context.Context, c Call) iter.Seq[Answer] {
	return func(yield func(Answer) bool) {
		for r := range f.nodes.AtEach(ctx, f.host.Nodes(), c) {
			a := r.Answer
			if r.Err != nil {
				a.Error = r.Err.Error()
			}
			if r.From != "" {
				a.Node = "node " + r.From
			}
			if !yield(a) {
				return
			}
		}
	}
}
