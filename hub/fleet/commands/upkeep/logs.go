package upkeep

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/hub/logs"
	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/node"
	"petiole/node/ops/admin"
)

// LogsCommand takes a [fleet.LogRequest], and responds with a [fleet.Log].
const LogsCommand = admin.LogsCommand

// defaultRecentLines is low, because each line crosses the link.
const defaultRecentLines = 100

// logsOf returns a part of an edge's log. It covers all accounts of that edge, so only operators may see it.
func (s *Service) logsOf(ctx context.Context, q fleet.LogRequest) (*fleet.Log, error) {
	if q.Lines < 0 {
		return nil, commands.Usage("the number of lines is negative")
	}
	edges := s.Scope.Report().Edges
	found, err := s.findLog(q.Edge, edges)
	if err != nil {
		return nil, err
	}
	var log *fleet.Log
	if q.Kept {
		log = s.Logs.Kept(ctx, found.key, found.device, found.began, found.earlier...)
		for _, key := range found.namesakes {
			log.Notes = append(log.Notes, fmt.Sprintf("another device has had this name: see `hub edges logs %s --kept`", key))
		}
	} else {
		log, err = s.Logs.Recent(ctx, found.key, cmp.Or(q.Lines, defaultRecentLines), monthlyOf(found.device, edges))
		if err != nil {
			return nil, node.Exit(node.ExitUnavailable, fmt.Errorf("no recent lines of edge %q: %.300s; --kept shows what the hub has", q.Edge, escape.Line(err.Error())))
		}
		by := admin.CallerOf(ctx)
		s.Log.Info("a user has fetched an edge's log", "edge", q.Edge, "lines", len(log.Lines), "user", cmp.Or(by.User, by.UID), "addr", by.Address)
	}
	log.Edge = q.Edge
	if q.Lines > 0 {
		log.Lines = log.Lines[max(len(log.Lines)-q.Lines, 0):]
	}
	return log, nil
}

// foundLog locates an edge's log.
type foundLog struct {
	device    string // the edge's present key
	key       logs.Key
	earlier   []logs.Key // of its devices, from before they were invited
	namesakes []string   // the keys of other devices with its name
	began     time.Time  // zero if the log's age is unknown
}

// findLog finds an edge's log by its name or its device key. The claims to a name rank in this order:
// an invited edge, another one among edges, a revoked one, a forgotten one.
func (s *Service) findLog(edge string, edges []fleet.Edge) (f foundLog, _ error) {
	d, invited := s.findInvited(edge)
	own := append([]string{d.Key}, d.Former...)
	others := func(among []fleet.Edge) []string {
		return slices.DeleteFunc(keysOf(edge, among), func(key string) bool { return slices.Contains(own, key) })
	}
	keys := others(edges)
	if invited && (d.Revoked.IsZero() || len(keys) == 0) {
		f = foundLog{device: d.Key, key: logs.Invited(d.Name), namesakes: others(slices.Concat(edges, s.forgotten()))}
		for _, key := range own {
			f.earlier = append(f.earlier, logs.Device(key))
		}
		if len(d.Former) == 0 {
			f.began = d.Joined
		}
		return f, nil
	}
	if invited {
		f.namesakes = []string{d.Key}
	}
	if len(keys) == 0 {
		keys = others(s.forgotten())
	}
	switch len(keys) {
	case 0:
		return f, fmt.Errorf("no edge %q has linked: `hub edges` lists those that have", edge)
	case 1:
		f.device, f.key = keys[0], logs.Device(keys[0])
		return f, nil
	}
	return f, commands.Usage("%d edges have the name %q: give a device key from `hub edges show` or `hub edges history`", len(keys), edge)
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

// findInvited finds an invited edge by its name, or by a key that it has or had.
func (s *Service) findInvited(edge string) (registry.Device, bool) {
	for _, d := range s.Registry.List() {
		if d.Name == edge || d.Key == edge || slices.Contains(d.Former, edge) {
			return d, true
		}
	}
	return registry.Device{}, false
}

// keysOf returns the device keys that a name or a key stands for.
func keysOf(edge string, among []fleet.Edge) (keys []string) {
	for _, known := range among {
		if known.ID == edge {
			return []string{edge}
		}
		if known.Name == edge && !slices.Contains(keys, known.ID) {
			keys = append(keys, known.ID)
		}
	}
	return keys
}
