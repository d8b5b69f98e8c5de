package upkeep

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
	"petiole/sync/imports"
)

// AcceptCommand takes an [AcceptRequest], and returns an [AcceptResult].
const AcceptCommand = "edge-accept"

// AcceptRequest lets the protected imports of the matching edges follow the hub's streams as they are now.
type AcceptRequest struct {
	Pattern string   `json:"pattern"`
	Streams []string `json:"streams"`
}

// AcceptResult lists the streams, and the matching edges that import any of them.
type AcceptResult struct {
	Streams []string `json:"streams"`
	Edges   []string `json:"edges"`
}

func (s *Service) accept(ctx context.Context, req AcceptRequest) (AcceptResult, error) {
	if len(req.Streams) == 0 {
		return AcceptResult{}, commands.Usage("name the stream to accept, such as --import KV_PRICES")
	}
	result := AcceptResult{Streams: slices.Compact(slices.Sorted(slices.Values(req.Streams)))}
	var list []imports.Acceptance
	for _, stream := range result.Streams {
		byAccount := s.importers(req.Pattern, stream)
		if len(byAccount) == 0 {
			return result, fmt.Errorf("no edge that matches %.128q imports %.128q: `hub edges` lists the imports; the stream of a bucket NAME is KV_NAME", req.Pattern, stream)
		}
		for _, account := range slices.Sorted(maps.Keys(byAccount)) {
			a, err := s.Feeds.NewAcceptance(ctx, account, stream)
			if err != nil {
				return result, fmt.Errorf("stream %s: %w", accounts.Label(account, stream), err)
			}
			list, result.Edges = append(list, a), append(result.Edges, byAccount[account]...)
		}
	}
	slices.Sort(result.Edges)
	result.Edges = slices.Compact(result.Edges)
	return result, s.Registry.Accept(list, req.Pattern, result.Edges, admin.CallerOf(ctx))
}

// importers returns the names of the matching edges that import a stream, by account. Plans and reports
// both count: a backup may lack an edge's report, and no plan shows an edge's own imports.
func (s *Service) importers(pattern, stream string) map[string][]string {
	byAccount, isName := map[string][]string{}, false
	note := func(account, name string, imports bool) {
		isName = isName || name == pattern
		if imports {
			account = cmp.Or(account, accounts.Global)
			byAccount[account] = append(byAccount[account], name)
		}
	}
	for _, edge := range s.Scope.Report().Edges {
		note(edge.Account, edge.Name, edge.Revoked.IsZero() && edge.Import(stream) != nil)
	}
	for _, d := range s.Registry.List() {
		note(d.Account, d.Name, d.Revoked.IsZero() && slices.ContainsFunc(d.Imports, func(im plan.Import) bool { return im.Stream == stream }))
	}
	for _, i := range s.Registry.Unused() { // a restored hub also withholds the orders of an edge that has yet to join
		note(i.Account, i.Name, slices.ContainsFunc(i.OrderImports(), plan.ImportNamed(stream)))
	}
	matches := registry.Matcher(pattern, isName)
	for account, names := range byAccount {
		byAccount[account] = slices.DeleteFunc(names, func(name string) bool { return !matches(name) })
	}
	maps.DeleteFunc(byAccount, func(_ string, names []string) bool { return len(names) == 0 })
	return byAccount
}
