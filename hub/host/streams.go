package host

import (
	"cmp"
	"context"
	"iter"

	"petiole/hub/fleet/tracker"
	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// Streams looks up the streams of all nodes and clusters.
type Streams struct{ host *Host }

// Streams returns them. Except for Absent, their methods need JetStream.
func (h *Host) Streams() Streams { return Streams{h} }

// Config returns the configuration of a stream on any node, or nil.
func (f Streams) Config(account, name string) *api.StreamConfig {
	if st, ok := f.host.Engine.StreamOf(account, name); ok {
		return st.SharedConfig()
	}
	if m := f.host.member; m != nil {
		if st := m.Cluster.State().Stream(account, name); st != nil {
			return &st.Config
		}
	}
	return nil
}

// Home returns the other cluster that has a stream, or "". account may be empty for the global one.
func (f Streams) Home(account, stream string) string {
	if m := f.host.member; m != nil {
		return m.Home(cmp.Or(account, accounts.Global), stream)
	}
	return ""
}

// Absent reports whether no node of any cluster has a stream, not even out of service. It is false while that is unknown.
func (f Streams) Absent(account, name string) bool {
	if f.host.Engine == nil || f.Config(account, name) != nil {
		return false
	}
	if g := f.host.Gateway(); g != nil && g.Unheard() != "" {
		return false
	}
	_, offline := f.host.Engine.OfflineSpec(account, name)
	return !offline && f.Home(account, name) == ""
}

// Feeders returns a stream, and those that it copies. account may be empty for the global one.
func (f Streams) Feeders(account, stream string) []string {
	return api.Feeders(cmp.Or(account, accounts.Global), stream, f.Config)
}

// Outline describes a stream in any cluster.
func (f Streams) Outline(account, stream string) (_ tracker.Outline, known bool) {
	if cfg := f.Config(account, stream); cfg != nil {
		st, _ := f.host.Engine.StreamOf(account, stream)
		return tracker.Outline{Subjects: cfg.Subjects, Memory: cfg.Storage == api.MemoryStorage, Trimmed: tracker.Trimmed(cfg, st)}, true
	}
	if m := f.host.member; m != nil {
		return m.Edges.FarOutline(account, stream)
	}
	return tracker.Outline{}, false
}

// NameFar names the streams of other clusters among the receivers of a dry run. The broker knows them only
// by their subjects.
func (f Streams) NameFar(receivers []broker.Receiver) {
	for i, r := range receivers {
		if r.Kind != broker.KindCluster {
			continue
		}
		for _, s := range f.host.Gateway().Streams(r.Account) {
			if subject.AnyOverlap(s.Subjects, []string{r.As}) {
				receivers[i].Leader = s.Name
			}
		}
	}
}

// TargetWarning returns a cluster's warning about a stream that exports begin to fill, or "".
func (f Streams) TargetWarning(ctx context.Context, account, stream string) string {
	if m := f.host.member; m != nil {
		return m.Edges.TargetWarning(ctx, account, stream)
	}
	return ""
}

// Configs returns the configurations of this cluster's streams that keep selects.
func (f Streams) Configs(keep func(*api.StreamConfig) bool) map[accounts.StreamID]*api.StreamConfig {
	configs := map[accounts.StreamID]*api.StreamConfig{}
	for id, cfg := range f.All() {
		if keep(cfg) && !f.hidden(id) {
			configs[id] = cfg
		}
	}
	return configs
}

// hidden reports whether clients cannot see a stream yet. A cluster lists no such stream.
func (f Streams) hidden(id accounts.StreamID) bool {
	if f.host.member != nil {
		return false
	}
	st, ok := f.host.Engine.StreamOf(id.Account, id.Name)
	return !ok || st.Hidden()
}

// All yields this cluster's streams.
func (f Streams) All() iter.Seq2[accounts.StreamID, *api.StreamConfig] {
	return func(yield func(accounts.StreamID, *api.StreamConfig) bool) {
		if m := f.host.member; m != nil {
			for s := range m.Cluster.State().All() {
				if !yield(s.Key(), &s.Config) {
					return
				}
			}
			return
		}
		for _, st := range f.host.Engine.Streams() {
			if !yield(accounts.StreamOf(st.Account(), st.Name()), st.SharedConfig()) {
				return
			}
		}
	}
}

// Create creates a stream, unless one of that name exists.
func (f Streams) Create(ctx context.Context, account string, cfg api.StreamConfig) error {
	m := f.host.member
	if m == nil {
		_, err := f.host.Engine.EnsureStreamOf(account, cfg)
		return err
	}
	normal, refused := requests.NormalizeClustered(&cfg)
	if refused != nil {
		return refused
	}
	_, err := m.Cluster.CreateStream(ctx, account, normal)
	return err
}

// Update changes a stream's configuration.
func (f Streams) Update(ctx context.Context, id accounts.StreamID, edit func(*api.StreamConfig)) error {
	m := f.host.member
	if st, ok := f.host.Engine.StreamOf(id.Account, id.Name); ok && m == nil {
		return st.Reconfigure(edit)
	}
	has := f.Config(id.Account, id.Name)
	if has == nil || m == nil {
		return api.ErrStreamNotFound
	}
	next := *has
	edit(&next)
	return m.Cluster.UpdateStream(ctx, id.Account, &next)
}

// Leaders knows which node leads each stream.
type Leaders interface {
	// Leader returns that node, or "", and whether the stream exists.
	Leader(account, stream string) (node string, exists bool)
}

// Leaders returns nil if all streams are on this node.
func (f Streams) Leaders() Leaders {
	if m := f.host.member; m != nil {
		return m.Cluster
	}
	return nil
}

// LeaderElsewhere reports whether a stream exists, and is not led by this node. Its leader is "" during an election.
func (f Streams) LeaderElsewhere(account, stream string) (leader string, _ bool) {
	m := f.host.member
	if m == nil {
		return "", false
	}
	leader, exists := m.Cluster.Leader(account, stream)
	return leader, exists && leader != m.Mesh.Name()
}
