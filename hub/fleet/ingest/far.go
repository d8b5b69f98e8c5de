package ingest

import (
	"fmt"
	"time"

	"petiole/sync/frame"
)

// An export to another cluster is relayed as one to another node. The leader there knows nothing of the edge,
// so the edge's own node checks its rights and its revocation, for each batch.

// checkCrossing returns an error unless the export may go on to the cluster home.
func (ts *Targets) checkCrossing(r *request, home string) error {
	switch {
	case ts.revoked(r):
		return errRevoked
	case !r.id.NamesExport(r.To):
		return &frame.Error{Code: frame.CodeTarget, Text: fmt.Sprintf(
			"stream %q lives in cluster %q, and only a right that names it without a wildcard reaches another cluster: %s", r.label(), home, r.id.Remedy(r.To))}
	case ts.o.Cluster.Isolated(): // this node would not hear of a revocation
		return errMoved
	}
	return nil
}

func (ts *Targets) revoked(r *request) bool {
	return r.Invited && ts.o.Revoked != nil && ts.o.Revoked(r.Edge)
}

// sighting says when an export last found its stream in another cluster.
type sighting struct {
	cluster string
	at      time.Time // zero if that cluster was removed
}

// nameReserved is how long after that the export does not create the stream. A restore begins with a
// deletion, and an edge that keeps offering would take the name at once.
const nameReserved = time.Hour

// sight records where an export has found its stream. home is empty for this cluster.
func (ts *Targets) sight(r *request, home string) {
	if name := [2]string{r.Account, r.To}; home == "" {
		ts.elsewhere.Delete(name)
	} else {
		ts.elsewhere.Store(name, sighting{home, time.Now()})
	}
}

// Reserve keeps exports from creating a stream of a removed cluster. That ends once an export has found the stream.
func (ts *Targets) Reserve(account, stream, cluster string) {
	ts.elsewhere.Store([2]string{account, stream}, sighting{cluster: cluster})
}

// checkNameFree returns an error if a stream that no cluster lists may still belong to another one.
func (ts *Targets) checkNameFree(r *request) error {
	found, _ := ts.elsewhere.Load([2]string{r.Account, r.To})
	switch seen, ok := found.(sighting); {
	case ok && seen.at.IsZero():
		return &frame.Error{Code: frame.CodeTarget, Text: fmt.Sprintf(
			"stream %q was in cluster %q, which was removed from `gateways`: restore the stream, or create it with `nats stream add`", r.label(), seen.cluster)}
	case ok && time.Since(seen.at) < nameReserved:
		return &frame.Error{Code: frame.CodeTarget, Text: fmt.Sprintf(
			"stream %q was in cluster %q within the last hour, and may be restored there: wait, or create it in either cluster", r.label(), seen.cluster)}
	}
	if cluster := ts.o.Cluster.Unheard(); cluster != "" && r.started { // the edge would take a new stream for the loss of its own
		return &frame.Error{Code: frame.CodeTarget, Text: fmt.Sprintf(
			"stream %q may live in cluster %q, which has not answered since this node started: wait for that cluster, or create the stream in this one", r.label(), cluster)}
	}
	return nil
}
