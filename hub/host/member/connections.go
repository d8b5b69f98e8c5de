package member

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/routes"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/broker"
)

const (
	connsService = "connections"
	// connsPause is the least time between two reports in which a node tells the others how many
	// clients it has.
	connsPause = 50 * time.Millisecond
	// connsRenewal is how often a node repeats the report of its client counts. Other nodes forget
	// a report after connsLease.
	connsRenewal = 2 * time.Second
	connsLease   = 3 * connsRenewal
	// connsSettle is how long an account may stay above its connection limit before clients are
	// disconnected. The delay is needed because a client that has moved to another node counts
	// twice until its old node has reported.
	connsSettle = time.Second
)

// connReport holds one node's client counts, for the accounts that have a connection limit.
type connReport struct {
	Node   string         `json:"node"` // the node's id
	Seq    uint64         `json:"seq"`
	Counts map[string]int `json:"counts,omitempty"`

	heard time.Time
}

// connCounter enforces the accounts' connection limits across routes and gateways. Each node
// reports its own clients to all others. Simultaneous logins on two nodes may exceed a limit
// briefly.
type connCounter struct {
	id      string
	broker  *broker.Server
	mesh    *routes.Mesh
	gateway *gateway.Gateway // may be nil

	changed, heard lifecycle.Signal
	stop           context.CancelFunc
	running        sync.WaitGroup

	mu      sync.Mutex
	reports map[string]*connReport // the other nodes' reports, by id
}

func startConnCounter(id string, b *broker.Server, m *routes.Mesh, g *gateway.Gateway) *connCounter {
	c := &connCounter{
		id: id, broker: b, mesh: m, gateway: g,
		changed: lifecycle.NewSignal(), heard: lifecycle.NewSignal(), reports: map[string]*connReport{},
	}
	m.Serve(connsService, func(_ context.Context, _ string, doc []byte) ([]byte, error) { return nil, c.receive(doc) })
	m.Watch(func(p routes.Peer, up bool) {
		if up {
			c.changed.Wake()
		} else {
			c.forget(p.ID)
		}
	})
	if g != nil { // a gateway reaches only one node of a cluster, so that node forwards the report to the others
		g.Serve(connsService, func(ctx context.Context, _ string, doc []byte) ([]byte, error) {
			err := c.receive(doc)
			c.send(ctx, doc, nil)
			return nil, err
		})
	}
	b.CountElsewhere(&broker.RemoteConns{Count: func(account string) int { return c.sum(account, "") }, Changed: c.changed.Wake})
	ctx, stop := context.WithCancel(context.Background())
	c.stop = stop
	c.running.Go(func() { c.report(ctx) })
	c.running.Go(func() { c.enforce(ctx) })
	return c
}

func (c *connCounter) close() {
	c.stop()
	c.running.Wait()
}

// report sends this node's counts when they change, and periodically. It sends nothing if no
// account has a limit.
func (c *connCounter) report(ctx context.Context) {
	var last connReport
	for renew := (<-chan time.Time)(nil); retry.Sleep(ctx, connsPause); {
		select {
		case <-c.changed:
		case <-renew:
		case <-ctx.Done():
			return
		}
		now := connReport{Node: c.id, Seq: last.Seq + 1, Counts: c.broker.LimitedConns()}
		renew = nil
		if len(now.Counts) > 0 {
			renew = time.After(connsRenewal)
			c.heard.Wake() // check the connection limits again, because one may have been lowered
		} else if len(last.Counts) == 0 {
			continue
		}
		var clusters []string
		if c.gateway != nil {
			clusters = c.gateway.Clusters()
		}
		doc, _ := json.Marshal(now) // cannot fail: only plain fields
		c.send(ctx, doc, clusters)
		last = now
	}
}

// send sends a report to the other nodes of this cluster, and to the named clusters. It waits only
// briefly and ignores errors: the next renewal makes up for a failure.
func (c *connCounter) send(ctx context.Context, doc []byte, clusters []string) {
	ctx, cancel := context.WithTimeout(ctx, connsSettle/2)
	defer cancel()
	var wg sync.WaitGroup
	for _, p := range c.mesh.Peers() {
		wg.Go(func() { _, _ = c.mesh.Call(ctx, p.Name, connsService, doc) })
	}
	for _, name := range clusters {
		wg.Go(func() { _, _ = c.gateway.Call(ctx, name, connsService, doc) })
	}
	wg.Wait()
}

func (c *connCounter) receive(doc []byte) error {
	r := &connReport{heard: time.Now()}
	if err := json.Unmarshal(doc, r); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, old := range c.reports {
		if time.Since(old.heard) > connsLease {
			delete(c.reports, id)
		}
	}
	if old := c.reports[r.Node]; old == nil || old.Seq < r.Seq {
		c.reports[r.Node] = r
		c.heard.Wake()
	}
	return nil
}

func (c *connCounter) forget(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.reports, id)
}

// sum returns the number of an account's clients on other nodes. If the argument below is not
// empty, it counts only the nodes whose id is less than that.
func (c *connCounter) sum(account, below string) (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, r := range c.reports {
		if (below == "" || id < below) && time.Since(r.heard) <= connsLease {
			n += r.Counts[account]
		}
	}
	return n
}

// enforce disconnects the clients that exceed an account's connection limit. The clients of nodes
// with lower ids have priority, so all nodes together disconnect no more clients than necessary.
func (c *connCounter) enforce(ctx context.Context) {
	for {
		select {
		case <-c.heard:
		case <-ctx.Done():
			return
		}
		var over []*broker.Account
		for name := range c.broker.LimitedConns() {
			if a := c.broker.Account().Named(name); a.SurplusConns(c.sum(name, c.id)) > 0 {
				over = append(over, a)
			}
		}
		if len(over) == 0 {
			retry.Sleep(ctx, connsPause)
		} else if retry.Sleep(ctx, connsSettle) {
			for _, a := range over {
				a.ExpelSurplus(c.sum(a.Name(), c.id))
			}
		}
	}
}
