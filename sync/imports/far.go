package imports

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"petiole/internal/fleet/plan"
	"petiole/sync/frame"
)

// A feed from another cluster is relayed as one from another node. The leader there knows nothing of the
// edge, so the edge's own node checks its rights and supplies its acceptances.

// farEdge is what a request tells a leader in another cluster.
type farEdge struct {
	Accepted []Acceptance `json:"accepted,omitempty"`
}

// relayFar serves a feed from the cluster home, and returns why the feed ended.
func (h *Hub) relayFar(ctx context.Context, home string, req request, in *inbox, out output) error {
	if err := req.checkCrossing(home); err != nil {
		return err
	}
	conn, err := h.o.Cluster.DialHome(ctx, home, req.Account, req.Stream)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	req.Far = &farEdge{Accepted: h.acceptances(&req)}
	if req.Protected != nil || req.Orders {
		watcher.Go(func() {
			defer cancel() // the edge requests the feed again
			h.awaitAcceptance(ctx, &req)
		})
	}
	return relay(ctx, conn, &req, in, func(frames []byte, p progress) error {
		if err := req.checkCrossing(home); err != nil {
			return err
		}
		return out(frames, p)
	})
}

// checkCrossing returns an error unless the edge may read the stream in the cluster home.
func (r *request) checkCrossing(home string) error {
	if r.id == nil || r.id.NamesImport(r.Stream) {
		return nil
	}
	filter := ""
	if len(r.Filters) > 0 {
		filter = r.Filters[0]
	}
	return frame.Errorf(frame.CodeDenied, "stream %q lives in cluster %q, and only a right that names it without a wildcard reaches another cluster: let the user's JWT publish to %s",
		r.Stream, home, plan.ReadSubject(r.Stream, filter))
}

// acceptances returns those that the edge's cluster has for a request.
func (h *Hub) acceptances(req *request) []Acceptance {
	if req.Far != nil {
		return req.Far.Accepted
	}
	return h.o.Accepted.Acceptances(req.Account, req.Stream, req.Edge)
}

// awaitAcceptance waits until this cluster has other acceptances than it has sent with req, or ctx ends.
func (h *Hub) awaitAcceptance(ctx context.Context, req *request) {
	same := func(a, b Acceptance) bool { return a.Time.Equal(b.Time) }
	for ctx.Err() == nil {
		changed := h.o.Accepted.Changed()
		if !slices.EqualFunc(req.Far.Accepted, h.o.Accepted.Acceptances(req.Account, req.Stream, req.Edge), same) {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}
