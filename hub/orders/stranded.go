package orders

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/escape"
	"petiole/internal/nats/access/accounts"
)

// This file finds the open orders that a change of `from` would leave behind.

// openCount describes those below one `from`.
type openCount struct {
	Count  uint64   `json:"count"`
	Oldest []uint64 `json:"oldest"` // the numbers of up to maxNamed
}

// Stranded returns the reason to refuse each such update, by its index.
func (s *Service) Stranded(ctx context.Context, updates []registry.Updated) (map[int]error, error) {
	leaving := map[accounts.StreamID]map[string][]int{} // the updates, by the `from` that they leave
	for i := range updates {
		u := &updates[i]
		for _, im := range u.Before.OrderImports() {
			if u.Key == "" || !slices.ContainsFunc(u.Imports, im.MovesOrders) {
				continue
			}
			id := streamOf(&u.Before, im)
			if leaving[id] == nil {
				leaving[id] = map[string][]int{}
			}
			leaving[id][im.From()] = append(leaving[id][im.From()], i)
		}
	}
	reasons := map[int]error{}
	for _, id := range s.followed() {
		if leaving[id] == nil {
			continue
		}
		open, err := s.openCall().at(ctx, s, id, slices.Collect(maps.Keys(leaving[id])))
		if err != nil {
			return nil, fmt.Errorf("the open orders of %s are unknown, so nothing is changed: %w", id.Name, err)
		}
		for from, o := range open {
			const text = "it would no longer get the open orders from %s (%s): let them be received, or run `hub orders cancel %s%s`, or add --force"
			for _, i := range leaving[id][from] {
				reasons[i] = fmt.Errorf(text, from, numbers(o.Oldest, o.Count), escape.ShellWord(from+".>"), s.selector(id))
			}
		}
	}
	return reasons, nil
}

func (s *Service) openCall() call[[]string, map[string]openCount] {
	return termCall(s, "open", (*term).openBelow)
}

// openBelow returns an entry for each `from` that has open orders.
func (t *term) openBelow(ctx context.Context, froms []string) (map[string]openCount, error) {
	if _, err := t.catchUp(ctx); err != nil {
		return nil, err
	}
	open := map[string]openCount{}
	for _, from := range froms {
		open[from] = openCount{}
	}
	err := t.withOpen(func(b *openOrders) {
		for _, number := range slices.Sorted(maps.Keys(b.entries)) {
			e := b.entries[number]
			for end := range len(e.Subject) {
				if e.closed || e.Subject[end] != '.' {
					continue
				}
				if o, asked := open[e.Subject[:end]]; asked {
					open[e.Subject[:end]] = o.with(number)
				}
			}
		}
	})
	maps.DeleteFunc(open, func(_ string, o openCount) bool { return o.Count == 0 })
	return open, err
}

func (o openCount) with(number uint64) openCount {
	o.Count++
	if len(o.Oldest) < maxNamed {
		o.Oldest = append(o.Oldest, number)
	}
	return o
}
