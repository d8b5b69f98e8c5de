package cluster

import (
	"context"
	"errors"
	"time"

	"petiole/hub/cluster/multiraft"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/erasure"
	"petiole/internal/nats/access/accounts"
)

// erasureTimeout is how long a replica may take to reach the index of an erasureRequest, and to answer.
const erasureTimeout = 5 * time.Second

// erasureRequest asks a replica whether it has unfinished erasures, once it has applied the entry At.
type erasureRequest struct {
	accounts.StreamID
	At uint64
}

// Erasing implements [jetstream.Cluster].
func (n *Node) Erasing(ctx context.Context, account, name string, index uint64) (busy []string, _ error) {
	state := n.State()
	s := state.Stream(account, name)
	switch {
	case s == nil:
		return nil, api.ErrStreamNotFound
	case state.Move(s.Key()) != nil: // the copies of a move have no log, and so cannot complete an erasure
		return nil, &erasure.WaitError{Node: n.o.Name, Why: "moves the stream to another cluster"}
	}
	ctx, cancel := context.WithTimeout(ctx, erasureTimeout)
	defer cancel()
	for _, node := range s.Nodes() {
		erasing, err := call[bool](ctx, n, node, erasureService, erasureRequest{s.Key(), index})
		if err != nil {
			return nil, &erasure.WaitError{Node: node, Why: "is down, or lags behind"}
		}
		if erasing {
			busy = append(busy, node)
		}
	}
	return busy, nil
}

func (n *Node) serveErasure(ctx context.Context, _ string, req erasureRequest) (erasing bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, erasureTimeout)
	defer cancel()
	for {
		m := n.local.get(req.StreamID).machine
		if m == nil {
			return false, multiraft.ErrNotFound
		}
		applied, err := m.Applied()
		if err != nil {
			return false, err
		}
		if s := m.Stream(); s != nil && applied >= req.At {
			return s.Erasing(), nil
		}
		if !retry.Sleep(ctx, 20*time.Millisecond) {
			return false, errors.New("the replica lags behind")
		}
	}
}
