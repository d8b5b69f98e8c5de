package upkeep

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"petiole/hub/fleet/commands"
	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/sources"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/sync/link"
	"petiole/sync/watch"
)

// SourcesTimeout bounds a command about an edge's sources.
const SourcesTimeout = 2 * time.Minute

func (s *Service) listSources(ctx context.Context, q sources.Request) (*sources.Listing, error) {
	return s.askSources(ctx, sources.Request{Edge: q.Edge})
}

func (s *Service) forgetSources(ctx context.Context, q sources.Request) (*sources.Listing, error) {
	l, err := s.askSources(ctx, q)
	if by := admin.CallerOf(ctx); err == nil {
		s.Log.Info("a user has made an edge forget sources", "edge", q.Edge, "pattern", q.Forget, "sources", l.Forgotten, "user", cmp.Or(by.User, by.UID), "addr", by.Address)
	}
	return l, err
}

// askSources runs a request at the linked edge, because the hub keeps no sources.
func (s *Service) askSources(ctx context.Context, q sources.Request) (*sources.Listing, error) {
	edges := s.Scope.Report().Edges
	found, err := commands.Find(s.Registry, q.Edge, edges)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(edges, func(e fleet.Edge) bool { return e.ID == found.Key && e.Online })
	if i < 0 {
		return nil, node.Exit(node.ExitUnavailable, fmt.Errorf("edge %q is not linked, and only the edge knows its sources: run `edge sources` there", q.Edge))
	}
	e := &edges[i]
	ctx, cancel := context.WithTimeout(ctx, SourcesTimeout)
	defer cancel()
	l, err := watch.Fetch(q.Forget, func(data []byte) ([]byte, error) {
		return s.Scope.AskSources(ctx, e.Node, link.SourcesCall{Account: e.Account, Edge: e.ID, Data: data})
	})
	if err != nil {
		remedy := "try again, or run `edge sources` there"
		return nil, node.Exit(node.ExitUnavailable, fmt.Errorf("edge %q: %.300s; %s", q.Edge, escape.Line(err.Error()), remedy))
	}
	return &l, nil
}
