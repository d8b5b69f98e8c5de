package pool

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/routes"
	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/node/ops/admin"
	"petiole/sync/link"
)

// A node polls the state of all nodes in the background, so that no report has to wait for them.

// surveyPause is the least time between two polls of all nodes.
const surveyPause = time.Second

// nodeState is a node's description of itself.
type nodeState struct {
	Node    fleet.Node   `json:"node"`
	Edges   int          `json:"edges"`             // the number of connected edges
	URLs    []string     `json:"urls,omitempty"`    // the URLs at which edges reach the node; empty if other nodes must not move edges to it
	Refused []fleet.Edge `json:"refused,omitempty"` // see [link.Hub.RefusedEdges]
	Peers   []string     `json:"peers,omitempty"`   // the nodes that it reaches
	Left    *int64       `json:"left,omitempty"`    // the unused bytes of its max_file, if it has one

	// Only a node's own state has these: the nodes that others reach and it does not, in this survey
	// and also in the one before.
	missed, unreached []string
}

// survey holds each node's description of itself, by node name. Nodes
// without JetStream are missing.
type survey map[string]nodeState

// SetDescribe sets how this node describes itself to the others.
func (m *Member) SetDescribe(fn func() fleet.Node) { m.describe.Store(&fn) }

func (m *Member) serveNodes() {
	routes.ServeJSON(m.o.Mesh, serviceNode, func(context.Context, any) (s nodeState, _ error) {
		s.Node = (*m.describe.Load())()
		if left, limited := m.o.Engine.StoreLeft(); limited {
			s.Left = &left
		}
		for _, p := range m.o.Mesh.Peers() {
			s.Peers = append(s.Peers, p.Name)
		}
		if l := m.listener.Load(); l != nil {
			s.Edges, s.Refused = l.Hub.Links(), l.Hub.RefusedEdges()
			if l.Hub.Err() == nil && !(leaders{Options: m.o}).Isolated() && len(m.unreached()) == 0 {
				s.URLs = l.Advertise
			}
		}
		return s, nil
	})
	serveListener(m, serviceOlder, func(_ context.Context, l *Listener, s link.Seniority) (int, error) { return l.Hub.CountOlder(s), nil })
	serveListener(m, serviceMove, func(_ context.Context, l *Listener, q moveRequest) (int, error) {
		return l.Hub.Move(q.URLs, q.Edges, true), nil
	})
}

// survey polls this node and all nodes that are up.
func (m *Member) survey(ctx context.Context) survey {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	var (
		wg  sync.WaitGroup
		mu  sync.Mutex
		all = survey{}
	)
	for _, p := range m.everyNode() {
		wg.Go(func() {
			s, err := routes.CallJSON[nodeState](ctx, m.o.Mesh, p.Name, serviceNode, nil)
			switch {
			case errors.Is(err, context.DeadlineExceeded):
				s.Node = fleet.Node{Free: -1, Trouble: "it is connected and does not answer: check its machine and its log"}
			case err != nil:
				return
			case p.Leaving:
				s.URLs = nil
			}
			mu.Lock()
			defer mu.Unlock()
			all[p.Name] = s
		})
	}
	wg.Wait()
	return all
}

// keepSurvey polls all nodes again each time that lastSurvey has returned the previous result.
func (m *Member) keepSurvey() {
	for ctx := m.work.ctx; ctx.Err() == nil; {
		select {
		case <-ctx.Done():
			return
		case <-m.wanted:
		}
		all := m.survey(ctx)
		all.findUnreached(m.o.Mesh.Name(), *m.surveyed.Load())
		m.surveyed.Store(&all)
		retry.Sleep(ctx, surveyPause)
	}
}

// lastSurvey returns the nodes' responses to the latest poll, and requests a new poll.
func (m *Member) lastSurvey() survey {
	select {
	case m.wanted <- struct{}{}:
	default:
	}
	return *m.surveyed.Load()
}

// Peers describes the other nodes: first the connected ones, then the missing ones. It does not
// block. m is nil on a node without JetStream, which knows only its routes.
func (m *Member) Peers(routes *admin.Cluster) (list []fleet.Node) {
	var all survey
	if m != nil {
		all = m.lastSurvey()
	}
	for _, p := range routes.Nodes {
		n := fleet.Node{Free: -1, Well: true} // the values to show for a node that is connected but has not responded to the poll
		if s, ok := all[p.Name]; ok {
			n = s.Node
		}
		n.Name, n.Version = p.Name, p.Version
		list = append(list, n)
	}
	if m != nil {
		for _, member := range m.o.Cluster.State().Nodes {
			if member.Name != m.o.Mesh.Name() && !slices.ContainsFunc(list, func(n fleet.Node) bool { return n.Name == member.Name }) {
				list = append(list, fleet.Node{Name: member.Name, Free: -1, Trouble: "it is not connected: start it, or check the network to it"})
			}
		}
	}
	if len(routes.Missing) > len(list)-len(routes.Nodes) { // list unreachable routes only if they outnumber the missing members above; otherwise they are taken to be the same nodes
		for _, r := range routes.Missing {
			list = append(list, fleet.Node{Name: r.Addr, Free: -1, Trouble: "no node is connected there (" + r.Reason + "): start it, or correct `routes`"})
		}
	}
	return list
}

// RefusedEdges is [link.Hub.RefusedEdges] for the cluster. An edge is listed once for each node
// that has refused it.
func (l *Listener) RefusedEdges() []fleet.Edge {
	list := l.Hub.RefusedEdges()
	for node, s := range l.m.lastSurvey() {
		if node != l.m.o.Mesh.Name() {
			list = append(list, s.Refused...)
		}
	}
	return list
}

// CountOlder implements [link.HubOptions.CountOlder] by asking the nodes of the cluster. Nodes that
// do not respond are not counted.
func (m *Member) CountOlder(s link.Seniority) (n int) {
	if l := m.listener.Load(); l != nil {
		for _, older := range callAll[int](l, serviceOlder, s) {
			n += older
		}
	}
	return n
}

// loads returns the number of connected edges at each node that takes part in balancing the edges.
func (m *Member) loads(all survey) map[string]int {
	loads, members := map[string]int{}, m.o.Cluster.State().Nodes
	for node, s := range all {
		if len(s.URLs) > 0 && !slices.ContainsFunc(members, func(n *meta.Node) bool { return n.Name == node && n.Draining }) {
			loads[node] = s.Edges
		}
	}
	return loads
}
