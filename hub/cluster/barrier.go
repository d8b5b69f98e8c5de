package cluster

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/base/retry"
	"petiole/internal/nats/access/accounts"
)

const (
	// barrierWait limits each of the two waits of [Node.Barrier]. It outlasts an election.
	barrierWait = 5 * time.Second
	// barrierPause is the delay between two rounds of [Node.Barrier].
	barrierPause = 50 * time.Millisecond
)

// readIndexes holds, for each group, a log index that covers everything that the group had
// committed when its leader was asked.
type readIndexes map[multiraft.ID]uint64

// Barrier waits until this node has stored and applied everything that its groups had committed
// before the call. It waits for the meta state first, because that names the node's streams. It
// returns the sorted names of the streams for which it gave up, after "(metadata)" if it gave up
// for the meta state.
func (n *Node) Barrier(ctx context.Context) (behind []string) {
	return n.barrier(ctx, func() []*meta.Stream { return slices.Collect(n.State().All()) })
}

// StreamBarrier is like Barrier, for the meta state and one stream. It reports whether both have caught up.
func (n *Node) StreamBarrier(ctx context.Context, k accounts.StreamID) bool {
	return len(n.barrier(ctx, func() []*meta.Stream {
		if s := n.State().Stream(k.Account, k.Name); s != nil {
			return []*meta.Stream{s}
		}
		return nil
	})) == 0
}

func (n *Node) barrier(ctx context.Context, selected func() []*meta.Stream) (behind []string) {
	if n.host == nil {
		return nil
	}
	metaCtx, cancel := context.WithTimeout(ctx, barrierWait)
	defer cancel()
	if n.catchUp(metaCtx) != nil || n.removed() {
		behind = append(behind, "(metadata)")
	}
	ctx, cancel = context.WithTimeout(ctx, barrierWait)
	defer cancel()
	streams, goals := selected(), readIndexes{}
	for {
		streams = n.laggingStreams(streams, goals)
		if len(streams) == 0 || ctx.Err() != nil || n.ctx.Err() != nil {
			break
		}
		if !n.askLeaders(ctx, streams, goals) {
			retry.Sleep(ctx, barrierPause)
		}
	}
	var names []string
	for _, s := range streams {
		names = append(names, s.Key().String())
	}
	slices.Sort(names)
	return append(behind, names...)
}

// laggingStreams returns the current entries of those streams whose replica on this node has not reached
// its goal, or has no goal yet.
func (n *Node) laggingStreams(streams []*meta.Stream, goals readIndexes) (short []*meta.Stream) {
	state := n.State()
	for _, s := range streams {
		s = state.Stream(s.Account, s.Config.Name)
		if s == nil || s.Group == 0 || s.On(n.o.Name) == nil {
			continue
		}
		if goal, ok := goals[s.Group]; ok {
			if g := n.host.Group(s.Group); g != nil {
				if st := g.Status(); st.Applied >= goal && !st.Lost && !st.Damaged {
					continue
				}
			}
		}
		short = append(short, s)
	}
	return short
}

// askLeaders adds the goals that the streams lack, with one call to each node that leads some of
// them. It reports whether it added any.
func (n *Node) askLeaders(ctx context.Context, streams []*meta.Stream, goals readIndexes) bool {
	led, known := map[string][]multiraft.ID{}, len(goals)
	for _, s := range streams {
		if _, ok := goals[s.Group]; !ok {
			if leader := n.leaderOf(s); leader != "" {
				led[leader] = append(led[leader], s.Group)
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 2*bestEffortWait)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for leader, ids := range led {
		wg.Go(func() {
			indexes, _ := call[readIndexes](ctx, n, leader, readIndexService, ids) // the next round asks again
			mu.Lock()
			defer mu.Unlock()
			maps.Copy(goals, indexes)
		})
	}
	wg.Wait()
	return len(goals) > known
}

// serveReadIndex leaves out the groups in which a majority does not confirm this node as leader.
func (n *Node) serveReadIndex(ctx context.Context, _ string, ids []multiraft.ID) (readIndexes, error) {
	ctx, cancel := context.WithTimeout(ctx, bestEffortWait)
	defer cancel()
	type read struct {
		id  multiraft.ID
		g   *multiraft.Group
		err error
	}
	done, waiting := make(chan read, len(ids)), 0
	for _, id := range ids {
		if g := n.host.Group(id); g != nil {
			waiting++
			g.Read(func(err error) { done <- read{id, g, err} })
		}
	}
	indexes := readIndexes{}
	for ; waiting > 0; waiting-- {
		select {
		case r := <-done:
			if r.err == nil {
				indexes[r.id] = r.g.Status().Applied
			}
		case <-ctx.Done():
			return indexes, nil
		}
	}
	return indexes, nil
}
