package pool

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/ingest"
	"petiole/hub/fleet/tracker"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

const (
	serviceWatermarks = "edges.marks"
	serviceInspect    = "edges.inspect"
	serviceStatements = "edges.statements"
	serviceClose      = "edges.close"
)

// ErrNoTracker says that no reachable node of the cluster accepts edges.
var ErrNoTracker = errors.New("no node that accepts edges answers: see `hub status`")

func (m *Member) serveCompleteness() {
	serveListener(m, serviceWatermarks, func(_ context.Context, l *Listener, n fleet.WatermarkNotice) ([]fleet.Link, error) {
		return l.Hub.NotifyWatermarks(n), nil
	})
	serveListener(m, serviceStatements, func(ctx context.Context, l *Listener, q completeness.Query) ([]completeness.Statement, error) {
		tracker, err := l.openTracker(ctx)
		if err != nil {
			return nil, fmt.Errorf("%w: try again, or see `hub status`", err)
		}
		return tracker.Statements(q)
	})
	serveListener(m, serviceClose, func(ctx context.Context, l *Listener, list []completeness.Closing) (none struct{}, _ error) {
		tracker, err := l.openTracker(ctx)
		if err != nil {
			return none, err
		}
		return none, tracker.ClosePeriods(list)
	})
	routes.ServeJSON(m.o.Mesh, serviceInspect, func(ctx context.Context, list []tracker.Inquiry) ([]tracker.History, error) {
		// The history of a deposed leader would look like a restore.
		return slices.DeleteFunc(tracker.Inspect(m.o.Engine, list), func(h tracker.History) bool {
			st, ok := m.o.Engine.StreamOf(h.Account, h.Stream)
			return !ok || h.Epochs != nil && ingest.Confirm(ctx, st) != nil
		}), nil
	})
}

// completenessReady is [tracker.CompletenessOptions.Ready].
func (l *Listener) completenessReady(b *buckets) error {
	if len(b.unread) > 0 {
		return fmt.Errorf("the bucket %s has no leader: see `hub status`", api.CompletenessBucket)
	}
	return nil
}

func (l *Listener) notifyWatermarks(n fleet.WatermarkNotice) []fleet.Link {
	return joined(callAll[[]fleet.Link](l, serviceWatermarks, n))
}

// inspect is [tracker.Inspect] for all clusters.
func (l *Listener) inspect(list []tracker.Inquiry) []tracker.History {
	far := askHomes[tracker.History](l.m, serviceInspect, list, func(q tracker.Inquiry) accounts.StreamID {
		return accounts.StreamID{Account: q.Account, Name: q.Stream}
	})
	return append(far, joined(callAll[[]tracker.History](l, serviceInspect, list))...)
}

// TrackerNode returns the node that keeps the completeness logs, or "" if no reachable node accepts edges.
func TrackerNode(m *routes.Mesh) string {
	return findOwner(m, append(m.Peers(), routes.Peer{Name: m.Name()}))
}

// Statements is [tracker.Tracker.Statements] for any node of a cluster.
func Statements(ctx context.Context, m *routes.Mesh, q completeness.Query) ([]completeness.Statement, error) {
	owner := TrackerNode(m)
	if owner == "" {
		return nil, ErrNoTracker
	}
	list, err := routes.CallJSON[[]completeness.Statement](ctx, m, owner, serviceStatements, q)
	return list, err
}

// ClosePeriods is [tracker.Tracker.ClosePeriods] for the cluster.
func (l *Listener) ClosePeriods(list []completeness.Closing) error {
	ctx, cancel := context.WithTimeout(l.work.ctx, 3*commitTimeout)
	defer cancel()
	if _, err := routes.CallJSON[struct{}](ctx, l.m.o.Mesh, l.ownerName(), serviceClose, list); err != nil {
		return fmt.Errorf("the cluster has not confirmed the closure (%w): run the command again", err)
	}
	return nil
}
