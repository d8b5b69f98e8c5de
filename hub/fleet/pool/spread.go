package pool

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"petiole/hub/cluster/routes"
)

const (
	// shedEvery is how often a node checks whether it has more than its share of the edges. The
	// interval is long enough for the edges that the previous check moved to have arrived.
	shedEvery = 15 * time.Second
	// maxShed is the most edges that a node moves to any one other node each time that it checks
	// its share.
	maxShed = 200
	// rebalanceRounds is the most rounds of moves that Rebalance makes. It needs several, because
	// some edges cannot reach their new node.
	rebalanceRounds = 6
	moveTimeout     = 2 * time.Second
)

// move is a number of edges that should reconnect from one node to another.
type move struct {
	from, to string
	edges    int
}

// moveRequest asks a node to hand edges to the node with these URLs.
type moveRequest struct {
	URLs  []string `json:"urls"`
	Edges int      `json:"edges"`
}

func total(loads map[string]int) (n int) {
	for _, edges := range loads {
		n += edges
	}
	return n
}

// plan returns the fewest moves of edges after which the nodes' numbers of edges differ by at most
// one.
func plan(loads map[string]int) (moves []move) {
	nodes := slices.SortedFunc(maps.Keys(loads), func(a, b string) int { return cmp.Or(cmp.Compare(loads[b], loads[a]), cmp.Compare(a, b)) })
	sum, surplus := total(loads), map[string]int{}
	for i, node := range nodes {
		surplus[node] = loads[node] - sum/len(nodes)
		if i < sum%len(nodes) { // if the edges cannot be divided evenly, the nodes that have the most keep one more
			surplus[node]--
		}
	}
	for _, from := range nodes {
		for _, to := range nodes {
			if n := min(surplus[from], -surplus[to]); n > 0 {
				moves = append(moves, move{from, to, n})
				surplus[from], surplus[to] = surplus[from]-n, surplus[to]+n
			}
		}
	}
	return moves
}

// watchNodes polls the other nodes periodically, so that commands find a recent result. It also
// moves edges away if this node has too many.
func (l *Listener) watchNodes() {
	renew, check := time.NewTicker(2*surveyPause), time.NewTicker(shedEvery)
	defer renew.Stop()
	defer check.Stop()
	for {
		select {
		case <-l.work.ctx.Done():
			return
		case <-renew.C:
			l.m.lastSurvey()
		case <-check.C:
			l.shed(l.m.survey(l.work.ctx))
		}
	}
}

// shed moves edges to other nodes if this node has clearly more than its share. Each move costs a
// handshake on a connection that may be metered, so small imbalances stay.
func (l *Listener) shed(all survey) {
	loads, self := l.m.loads(all), l.m.o.Mesh.Name()
	if share := total(loads) / max(len(loads), 1); loads[self] <= share+max(2, share/4) {
		return
	}
	for _, mv := range plan(loads) {
		if mv.from != self {
			continue
		}
		if n := l.Hub.Move(all[mv.to].URLs, min(mv.edges, maxShed), false); n > 0 {
			l.m.o.Log.Info("edges are asked to move to a node with fewer", "edges", n, "node", mv.to)
		}
	}
}

// MoveAway asks this node's edges to move to the other nodes, in equal parts. It returns how many it
// has asked.
func (m *Member) MoveAway(ctx context.Context) (asked int) {
	l := m.listener.Load()
	if l == nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, moveTimeout)
	defer cancel()
	all := m.survey(ctx)
	loads := m.loads(all)
	delete(loads, m.o.Mesh.Name())
	share := l.Hub.Links()/max(len(loads), 1) + 1
	for node := range loads {
		asked += l.Hub.Move(all[node].URLs, share, false)
	}
	return asked
}

// Rebalance evens out the edges across the nodes. It returns how many edges have moved, and how
// many more would have to move.
func (m *Member) Rebalance(ctx context.Context) (moved, left int) {
	all := m.survey(ctx)
	before := m.loads(all)
	loads := before
	for round := 0; round < rebalanceRounds && ctx.Err() == nil; round++ {
		asked := 0
		for _, mv := range plan(loads) {
			n, err := routes.CallJSON[int](ctx, m.o.Mesh, mv.from, serviceMove, moveRequest{all[mv.to].URLs, mv.edges})
			if err != nil {
				m.o.Log.Warn("a node has not moved its edges", "node", mv.from, "error", err)
			}
			asked += n
		}
		if asked == 0 {
			break
		}
		for end := time.Now().Add(moveTimeout); time.Now().Before(end) && ctx.Err() == nil; {
			time.Sleep(moveTimeout / 20)
			all = m.survey(ctx)
			loads = m.loads(all)
			if total(loads) == total(before) && len(plan(loads)) == 0 {
				break
			}
		}
	}
	for node, edges := range loads {
		moved += max(edges-before[node], 0)
	}
	for _, mv := range plan(loads) {
		left += mv.edges
	}
	return moved, left
}
