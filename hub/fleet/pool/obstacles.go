package pool

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"petiole/internal/nats/access/accounts"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/link"
)

// obstacleTimeout bounds the questions to other nodes and clusters for one edge.
const obstacleTimeout = 2 * time.Second

// Obstacles implements [link.HubOptions.Obstacles].
func (m *Member) Obstacles(ctx context.Context, id *auth.Identity, streams []string) (o link.Obstacles) {
	if m.o.Cluster.MetaLeader() == "" {
		return link.Obstacles{Count: len(streams) + 2, Text: frame.ErrIsolated.Error()}
	}
	reached := map[string]bool{"": false, m.o.Mesh.Name(): true}
	for _, stream := range streams {
		if text := m.obstacle(ctx, id, stream, reached); text != "" {
			o.Count, o.Text = o.Count+1, cmp.Or(o.Text, text)
		}
	}
	if nodes := m.unreached(); len(nodes) > 0 { // live messages cross no third node
		text := fmt.Sprintf("node %q of the hub does not reach node %q, so live messages miss the clients there: fix the network between the nodes", m.o.Mesh.Name(), nodes[0])
		o.Count, o.Text = o.Count+1, cmp.Or(o.Text, text)
	}
	return o
}

// unreached returns the nodes that other nodes reach and this one does not. A node that is down is not
// among them, because no other node would do better.
func (m *Member) unreached() []string { return (*m.surveyed.Load())[m.o.Mesh.Name()].unreached }

// findUnreached completes the state of the node self. A node must be missed in two surveys, because the
// nodes do not notice its start or end at the same moment.
func (all survey) findUnreached(self string, before survey) {
	own, ok := all[self]
	if !ok {
		return
	}
	for _, s := range all {
		for _, node := range s.Peers {
			if node == self || slices.Contains(own.Peers, node) || slices.Contains(own.missed, node) {
				continue
			}
			own.missed = append(own.missed, node)
			if slices.Contains(before[self].missed, node) {
				own.unreached = append(own.unreached, node)
			}
		}
	}
	slices.Sort(own.unreached)
	all[self] = own
}

// obstacle returns why this node cannot serve a stream, or "". reached remembers the nodes that it has
// tried. A stream that exists nowhere has no obstacle, because no other node would do better.
func (m *Member) obstacle(ctx context.Context, id *auth.Identity, stream string, reached map[string]bool) string {
	ctx, cancel := context.WithTimeout(ctx, obstacleTimeout)
	defer cancel()
	account := cmp.Or(id.Account, accounts.Global)
	leader, exists := m.o.Cluster.Leader(account, stream)
	if !exists {
		switch home, err := m.o.Regions.AwaitHome(ctx, account, stream); {
		case err != nil || home == "":
			return ""
		case id.NamesExport(stream) || id.NamesImport(stream):
			return m.probeHome(ctx, home, account, stream)
		default:
			return fmt.Sprintf("stream %q lives in cluster %q, which no wildcard right reaches: name the stream in the edge's rights, or let the edge reach that cluster", stream, home)
		}
	}
	if _, tried := reached[leader]; !tried {
		conn, err := m.o.Mesh.Dial(ctx, leader, serviceFeed)
		if err == nil {
			conn.Close()
		}
		reached[leader] = err == nil
	}
	if reached[leader] {
		return ""
	}
	return fmt.Sprintf("stream %q has no leader that node %q of the hub reaches: `hub status` names the cause, such as a stopped node, the network or damage", stream, m.o.Mesh.Name())
}
