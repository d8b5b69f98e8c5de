package orders

import (
	"errors"
	"slices"
	"sync"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/order"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// plans has the routes of all streams, as one state of the registry has them. It is immutable.
type plans struct {
	routes map[accounts.StreamID]order.Routes
	inUse  map[accounts.StreamID]bool // an edge that is not revoked, or an invitation, takes its orders
	state  <-chan struct{}            // identifies that state
}

// planCache keeps the latest plans.
type planCache struct {
	mu     sync.Mutex
	latest *plans
}

var errNoRegistry = errors.New("the hub accepts no edges at the moment, so it does not know their plans")

// of returns the plans of a registry, which may be nil.
func (c *planCache) of(registry *registry.Registry) (*plans, error) {
	if registry == nil {
		return nil, errNoRegistry
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if state := registry.Changed(); c.latest == nil || c.latest.state != state {
		c.latest = readPlans(registry)
		c.latest.state = state
	}
	return c.latest, nil
}

func readPlans(registry *registry.Registry) *plans {
	p := &plans{routes: map[accounts.StreamID]order.Routes{}, inUse: map[accounts.StreamID]bool{}}
	for _, d := range registry.List() {
		p.add(&d.Rights, order.Route{Edge: d.Name, Plain: !d.Site, Revoked: !d.Revoked.IsZero()})
	}
	for _, i := range registry.Unused() {
		p.add(&i.Rights, order.Route{Edge: i.Name, Invited: true})
	}
	return p
}

func (p *plans) add(rights *registry.Rights, r order.Route) {
	for _, im := range rights.OrderImports() {
		id := streamOf(rights, im)
		if p.routes[id] == nil {
			p.routes[id] = order.Routes{}
		}
		r.Import, r.Clients = im, rights.Clients
		p.routes[id].Add(r)
		p.inUse[id] = p.inUse[id] || !r.Revoked
	}
}

// streamOf returns the stream of orders that an import of an edge reads.
func streamOf(rights *registry.Rights, im plan.Import) accounts.StreamID {
	return accounts.StreamOf(rights.Account, im.Stream)
}

// fingerprintsOf returns the stream that has the receipts for a stream of orders.
func receiptsOf(id accounts.StreamID) accounts.StreamID {
	return accounts.StreamID{Account: id.Account, Name: plan.ReceiptsStream(id.Name)}
}

// unsavedContact is how much later than its report says an edge may have been linked. A hub saves that time once a
// minute, and a crash forgets the rest.
const unsavedContact = 2 * time.Minute

// linkOf returns what a report on an edge says about its copy of a stream of orders.
func (s *Service) linkOf(e *fleet.Edge, stream string) order.Link {
	l := order.Link{Online: e.Online, Seen: e.Seen}
	mayHaveCrashed := s.host.SharesEdges() || s.began.After(e.Seen) // any node may have tracked the edge
	if mayHaveCrashed && !e.Stopped && !e.Seen.IsZero() {
		l.Seen = e.Seen.Add(unsavedContact)
	}
	if im := e.Import(stream); im != nil {
		l.Through, l.Held = im.Through, im.Held || e.Conditions.Has(health.ImportHeld)
	}
	l.Refusal, l.Owes = refusalOf(e, stream), !hasSentReceipts(e, stream)
	return l
}

// refusalOf returns why an edge refuses its plan's import of a stream, or "".
func refusalOf(e *fleet.Edge, stream string) string {
	if e.Plan == nil {
		return ""
	}
	for _, r := range e.Plan.Refused {
		if r.IsImportOf(stream) {
			return r.Reason
		}
	}
	return ""
}

// hasSentReceipts reports whether an edge runs the export of its receipts for a stream of orders, and none waits.
func hasSentReceipts(e *fleet.Edge, stream string) bool {
	return slices.ContainsFunc(e.Exports, func(x fleet.Export) bool {
		runs := !x.Retired && !x.StreamMissing && x.Error == ""
		return x.To == plan.ReceiptsStream(stream) && runs && x.Waiting == 0
	})
}
