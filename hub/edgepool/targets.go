package edgepool

import (
	"context"
	"fmt"

	"petiole/hub/ingest"
)

// TargetWarning says why a stream is a poor target for a new export, or returns "".
func (m *Member) TargetWarning(ctx context.Context, account, stream string) string {
	if home, err := m.o.Home(ctx, account, stream); err == nil && home != "" {
		return fmt.Sprintf("stream %s lives in cluster %q, so this cluster refuses the export: choose another stream, or invite the edge there", stream, home)
	}
	state := m.o.Cluster.State()
	if s := state.Stream(account, stream); s != nil && s.Config.Replicas < ingest.SafeReplicas && len(state.Nodes) >= ingest.SafeReplicas {
		return fmt.Sprintf("stream %s has fewer than three replicas, so the export depends on a single node: run `nats stream edit %[1]s --replicas 3`, and check its placement", stream)
	}
	return ""
}
