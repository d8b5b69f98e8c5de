package logs

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"petiole/hub/fleet/commands"
	"petiole/hub/host"
	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/node"
	"petiole/node/ops/admin"
)

// reader serves [admin.LogsCommand], which takes a [fleet.LogRequest], and responds with a [fleet.Log].
type reader struct {
	*host.Listener
	keeper *Keeper
}

// defaultRecentLines is low, because each line crosses the link.
const defaultRecentLines = 100

// logsOf returns a part of an edge's log. It covers all accounts of that edge, so only operators may see it.
func (s *reader) logsOf(ctx context.Context, q fleet.LogRequest) (*fleet.Log, error) {
	if q.Lines < 0 {
		return nil, commands.Usage("the number of lines is negative")
	}
	edges := s.Scope.Report().Edges
	found, err := commands.Find(s.Registry, q.Edge, edges)
	if err != nil {
		return nil, err
	}
	key, earlier, began := locate(found)
	var log *fleet.Log
	if q.Kept {
		log = s.keeper.Kept(ctx, key, found.Key, began, earlier...)
		for _, other := range found.Namesakes {
			log.Notes = append(log.Notes, fmt.Sprintf("another device has had this name: see `hub edges logs %s --kept`", other))
		}
	} else {
		log, err = s.keeper.Recent(ctx, key, cmp.Or(q.Lines, defaultRecentLines), monthlyOf(found.Key, edges))
		if err != nil {
			return nil, node.Exit(node.ExitUnavailable, fmt.Errorf("no recent lines of edge %q: %.300s; --kept shows what the hub has", q.Edge, escape.Line(err.Error())))
		}
		by := admin.CallerOf(ctx)
		s.keeper.o.Log.Info("a user has fetched an edge's log", "edge", q.Edge, "lines", len(log.Lines), "user", cmp.Or(by.User, by.UID), "addr", by.Address)
	}
	log.Edge = q.Edge
	if q.Lines > 0 {
		log.Lines = log.Lines[max(len(log.Lines)-q.Lines, 0):]
	}
	return log, nil
}

// locate returns the key of an edge's log, those of its devices from before they were invited, and when the log began,
// if that is known.
func locate(found commands.Found) (key Key, earlier []Key, began time.Time) {
	d := found.Invited
	if d == nil {
		return Device(found.Key), nil, began
	}
	for _, key := range append([]string{d.Key}, d.Former...) {
		earlier = append(earlier, Device(key))
	}
	if len(d.Former) == 0 {
		began = d.Joined
	}
	return Invited(d.Name), earlier, began
}

// monthlyOf returns the monthly budget of a device, or 0.
func monthlyOf(device string, edges []fleet.Edge) int64 {
	for i := range edges {
		if e := &edges[i]; e.ID == device && e.Budget != nil {
			return int64(e.Budget.Monthly)
		}
	}
	return 0
}
