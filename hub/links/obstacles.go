package links

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"petiole/internal/accounts"
	"petiole/sync/frame"
	"petiole/sync/link"
)

// obstacleTimeout bounds the questions to other nodes and clusters for one edge.
const obstacleTimeout = 2 * time.Second

// Obstacles implements [link.HubOptions.Obstacles].
func (m *Member) Obstacles(ctx context.Context, account string, streams []string) (o link.Obstacles) {
	if m.o.Cluster.MetaLeader() == "" {
		return link.Obstacles{Count: len(streams) + 1, Text: frame.ErrIsolated.Error()}
	}
	account = cmp.Or(account, accounts.Global)
	reached := map[string]bool{"": false, m.o.Mesh.Name(): true}
	for _, stream := range streams {
		if text := m.obstacle(ctx, account, stream, reached); text != "" {
			o.Count, o.Text = o.Count+1, cmp.Or(o.Text, text)
		}
	}
	return o
}

// obstacle returns why this node cannot serve a stream, or "". reached remembers the nodes that it has
// tried. A stream that exists nowhere has no obstacle, because no other node would do better.
func (m *Member) obstacle(ctx context.Context, account, stream string, reached map[string]bool) string {
	ctx, cancel := context.WithTimeout(ctx, obstacleTimeout)
	defer cancel()
	leader, exists := m.o.Cluster.Leader(account, stream)
	if !exists {
		if home, err := m.o.Home(ctx, account, stream); err == nil && home != "" {
			return fmt.Sprintf("stream %q lives in cluster %q: let the edge reach that cluster, or use a stream of this one", stream, home)
		}
		return ""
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
	return fmt.Sprintf("stream %q has no leader that node %q of the hub reaches: start the nodes that hold it, or mend the network between the nodes", stream, m.o.Mesh.Name())
}
