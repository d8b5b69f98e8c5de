package pool

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"petiole/hub/fleet/ingest"
	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
)

// TargetWarning says why a stream is a poor target for a new export, or returns "".
func (m *Member) TargetWarning(ctx context.Context, account, stream string) string {
	if home, err := m.o.Regions.AwaitHome(ctx, account, stream); err == nil && home != "" {
		if cause := m.probeHome(ctx, home, account, stream); cause != "" {
			return "the export will wait, because " + cause
		}
		return ""
	}
	state := m.o.Cluster.State()
	if s := state.Stream(account, stream); s != nil && !s.MayGrow() && !s.Grows && s.Config.Replicas < ingest.SafeReplicas && len(state.Nodes) >= ingest.SafeReplicas {
		return fmt.Sprintf("stream %s has fewer than three replicas, so the export depends on a single node: run `nats stream edit %[1]s --replicas 3`, and check its placement", stream)
	}
	return ""
}

// CheckMove returns an error if an edge of this cluster would no longer reach a stream in another cluster.
func (m *Member) CheckMove(ctx context.Context, account, stream string) error {
	var r fleet.Report
	if l := m.listener.Load(); l != nil {
		r = l.Report()
	} else {
		r, _ = RemoteReport(m.o.Mesh) // it is empty if the cluster accepts no edges
	}
	cut := slices.DeleteFunc(r.Edges, func(e fleet.Edge) bool {
		return cmp.Or(e.Account, accounts.Global) != account || !m.needsWildcard(&e, stream)
	})
	if len(cut) == 0 {
		return ctx.Err()
	}
	who := fmt.Sprintf("edge %q uses", cut[0].Name)
	if len(cut) > 1 {
		who = fmt.Sprintf("edge %q and %d more use", cut[0].Name, len(cut)-1)
	}
	remedy := "name the stream in the `streams` or the JWT of its login, and let it link; `hub edges forget` removes an edge that is gone"
	if d, _ := m.Registry.Find(cut[0].ID); d != nil {
		remedy = m.Registry.Permit(d.Name, "streams", stream)
	}
	return fmt.Errorf("%s stream %s by a wildcard right, which reaches no other cluster: %s", who, stream, remedy)
}

// needsWildcard reports whether only a wildcard lets an edge use a stream. An invited edge's rights may have
// changed since it last linked.
func (m *Member) needsWildcard(e *fleet.Edge, stream string) bool {
	d, revoked := m.Registry.Find(e.ID)
	if d == nil {
		return revoked == nil && slices.Contains(e.Wildcards, stream)
	}
	named := slices.Contains(d.Streams, stream) || d.Fills(stream)
	return !named && slices.Contains(e.Wildcards, stream)
}
