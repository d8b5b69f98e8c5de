package orders

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/order"
	"petiole/internal/nats/broker"
)

// This file finds the orders that a planner has sent to the wrong edge, or with the wrong first word.

// misaddressedAfter leaves a new machine time for its first login, and its edge time to report that.
const misaddressedAfter = 30 * time.Second

// homes says at which edges each user has logged in lately.
type homes struct {
	byUser map[string][]string
	told   map[string]bool // the edges that report all their logins
}

func homesOf(edges []fleet.Edge, account string) homes {
	h := homes{map[string][]string{}, map[string]bool{}}
	for i := range edges {
		e := &edges[i]
		if e.Logins == nil || !e.Revoked.IsZero() || cmp.Or(e.Account, broker.GlobalAccount) != account {
			continue
		}
		h.told[e.Name] = !e.Logins.Partial
		for _, use := range slices.Concat(e.Logins.Uses, e.Logins.LockedOut) {
			if known := h.byUser[use.User]; len(known) == 0 || known[len(known)-1] != e.Name {
				h.byUser[use.User] = append(known, e.Name)
			}
		}
	}
	return h
}

// elsewhere returns the one edge that knows the addressee of a path, if that edge is not on it. A login that several
// edges know, as each shop knows its till, proves nothing.
func (h homes) elsewhere(path order.Path) (edge string, found bool) {
	if len(path.Stops) == 0 {
		return "", false
	}
	known := h.byUser[path.Stops[0].To.User]
	mayHaveIt := func(s order.Stop) bool { return !h.told[s.Edge] || slices.Contains(known, s.Edge) }
	if len(known) != 1 || slices.ContainsFunc(path.Stops, mayHaveIt) {
		return "", false
	}
	return known[0], true
}

// misaddressed names the oldest of the awaited orders whose addressee logs in only at another edge.
func (t *term) misaddressed(awaited map[order.Stop]order.Order, now time.Time) (list health.List) {
	if len(awaited) == 0 {
		return nil
	}
	report, _ := t.host.Fleet()
	h := homesOf(report.Edges, t.id.Account)
	var first order.Order
	var text string
	t.mu.Lock()
	for stop, o := range awaited {
		home, found := h.elsewhere(t.openOrders.path(o.Subject))
		if found && now.Sub(o.SentAt()) >= misaddressedAfter && (text == "" || o.Number < first.Number) {
			first, text = o, fmt.Sprintf("order %d on %s waits at %s, but %s logs in only at %s", o.Number, o.Subject, stop.Edge, stop.To, home)
		}
	}
	t.mu.Unlock()
	if text != "" {
		text += fmt.Sprintf(". Connect the machine there, or run `hub orders cancel %d%s` and send the order to its edge", first.Number, t.selector(t.id))
		list.Add(health.OrderBlocked.New("%s", escape.Line(text)).Of(objectOf(t.id)))
	}
	return list
}

// Resembles reports whether a subject would be an order's if it had another first word, or one more. s may be nil.
func (s *Service) Resembles(account, subj string) bool {
	if s == nil {
		return false
	}
	p, err := s.plans.of(s.host.Registry())
	if err != nil {
		return false
	}
	_, rest, _ := strings.Cut(subj, ".")
	for id, routes := range p.routes {
		reaches := func(rest string) bool { return len(routes.Path(routes.Root()+"."+rest, 0).Stops) > 0 }
		if id.Account == account && (reaches(rest) || reaches(subj)) {
			return true
		}
	}
	return false
}
