package pool

import (
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/hub/cluster/routes"
	"petiole/internal/fleet"
)

// connected is a node's response to the question which edges are connected to it.
type connected struct {
	Edges   []connection      `json:"edges"`
	Ended   []connection      `json:"ended,omitempty"` // the last state of links that have ended
	Refused map[string]string `json:"refused"`         // why the node refuses edges, by device key
	Uptime  time.Duration     `json:"uptime_ns"`       // how long the node has been listening for edges

	at   time.Time // when the response arrived
	late int       // how many later calls have got none
}

// connection describes an edge that is connected to one node.
type connection struct {
	Edge     fleet.Edge    `json:"edge"`
	Age      time.Duration `json:"age_ns"`
	Inferred []int         `json:"inferred,omitempty"` // the indexes of the edge's exports that have the field Inferred set; they are listed here because an export's JSON omits that field
}

type edgeID struct{ account, device string }

func (l *Listener) connected() connected {
	now, c := time.Now(), connected{Refused: l.Hub.Refusals(), Uptime: time.Since(l.since)}
	ages := map[edgeID]time.Duration{}
	for _, e := range l.Hub.Status().Edges {
		ages[edgeID{e.Account, e.EdgeID}] = now.Sub(e.Since)
	}
	for _, e := range l.Hub.FleetAndEnded(now) {
		e.Node = l.m.o.Mesh.Name()
		conn := connection{Edge: e, Age: ages[edgeID{e.Account, e.ID}]}
		for i := range e.Exports {
			if e.Exports[i].Inferred {
				conn.Inferred = append(conn.Inferred, i)
			}
		}
		if e.Online {
			c.Edges = append(c.Edges, conn)
		} else {
			c.Ended = append(c.Ended, conn)
		}
	}
	return c
}

// Starts returns since when each node that responds has accepted edges.
func (l *Listener) Starts() map[string]time.Time {
	starts := map[string]time.Time{}
	for node, c := range callAll[connected](l, serviceConnected, nil) {
		starts[node] = time.Now().Add(-c.Uptime)
	}
	return starts
}

// responseTTL is how long a node's last list of connected edges is still used when its next
// response is late. One late response never ends it, because a large fleet is asked rarely.
const responseTTL = 6 * time.Second

// collector collects the connected edges of all nodes.
type collector struct {
	l *Listener

	mu    sync.Mutex
	nodes map[string]connected
}

// take returns the edges that are connected to any node. A node may not have noticed yet that an
// edge has moved to another node, so only an edge's newest connection counts. The links that have
// ended follow.
func (c *collector) take(now time.Time) []fleet.Edge {
	newest := map[edgeID]connection{}
	var ended []connection
	for _, node := range c.ask(now) {
		ended = append(ended, node.Ended...)
		for _, conn := range node.Edges {
			conn.Age += now.Sub(node.at)
			id := edgeID{conn.Edge.Account, conn.Edge.ID}
			if other, ok := newest[id]; !ok || conn.Age < other.Age {
				newest[id] = conn
			}
		}
	}
	list, seen := make([]fleet.Edge, 0, len(newest)), map[string]bool{"": true}
	for _, conn := range slices.Concat(slices.Collect(maps.Values(newest)), ended) {
		e := conn.Edge
		if e.Online {
			e.Seen = now
		}
		e.Exports = slices.Clone(e.Exports) // copy the exports, because the tracker modifies them
		for i := range e.Exports {
			e.Exports[i].Inferred = slices.Contains(conn.Inferred, i)
		}
		if !seen[e.Account] && c.l.FindAccount != nil && !c.l.m.o.Engine.Serves(e.Account) {
			c.l.FindAccount(e.Account)
		}
		list, seen[e.Account] = append(list, e), true
	}
	return list
}

// ask queries all nodes, and returns the latest response of each node that is up.
func (c *collector) ask(now time.Time) []connected {
	m := c.l.m.o.Mesh
	responses, peers := callAll[connected](c.l, serviceConnected, nil), m.Peers()
	c.mu.Lock()
	defer c.mu.Unlock()
	for node, a := range c.nodes {
		up := node == m.Name() || slices.ContainsFunc(peers, func(p routes.Peer) bool { return p.Name == node })
		a.late++
		c.nodes[node] = a
		if expired := a.late > 1 && now.Sub(a.at) > responseTTL; !up || expired {
			delete(c.nodes, node)
		}
	}
	for node, a := range responses {
		a.at = now
		c.nodes[node] = a
	}
	return slices.Collect(maps.Values(c.nodes))
}

// orphaned reports whether the node that an edge was last seen at has stopped or restarted since.
func (c *collector) orphaned(e *fleet.Edge) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	node, up := c.nodes[e.Node]
	return e.Node != "" && (!up || node.Uptime < node.at.Sub(e.Seen))
}

// refused returns the reason why some node refuses an edge, or "". If nodes give different reasons,
// it always picks the same one.
func (c *collector) refused(device string) (reason string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, node := range c.nodes {
		reason = max(reason, node.Refused[device])
	}
	return reason
}
