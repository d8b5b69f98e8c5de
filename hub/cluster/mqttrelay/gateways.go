package mqttrelay

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"petiole/internal/jetstream/api"
)

// ServiceConfirm is the mesh service that returns a [Confirmed] as JSON. A node calls it before it tells
// another cluster that its lists of streams and of sessions' filters are up to date.
const ServiceConfirm = "mqtt.confirm"

// confirmWait is how long [ServiceConfirm] waits for the leader of a queue.
const confirmWait = 2 * time.Second

// Confirmed says that all nodes have the current filters of the cluster's queues.
type Confirmed struct {
	Index      uint64   `json:"index"`                // the log index of the current meta state
	Leaderless []string `json:"leaderless,omitempty"` // the accounts for which that does not hold
}

func (r *Relay) serveConfirm(ctx context.Context, _ string, _ []byte) ([]byte, error) {
	if err := r.o.Cluster.Sync(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, confirmWait)
	defer cancel()
	state := r.o.Cluster.State()
	c := Confirmed{Index: state.Index}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for s := range state.All() {
		if s.Config.Name != api.MQTTQueue || !s.Config.IsMQTT() {
			continue
		}
		wg.Go(func() {
			if _, err := r.ask(ctx, api.MQTTQueue, &request{Op: opSettle, Account: s.Account}); err != nil && !errors.Is(err, api.ErrStreamNotFound) {
				mu.Lock()
				defer mu.Unlock()
				c.Leaderless = append(c.Leaderless, s.Account)
			}
		})
	}
	wg.Wait()
	return json.Marshal(c)
}

// holdWills returns a channel that closes when stored wills can reach the other clusters, because a will
// gets only one attempt. It does not close before first does, unless first is nil.
func (r *Relay) holdWills(first <-chan struct{}) <-chan struct{} {
	hold := make(chan struct{})
	r.spawn(func() {
		if first != nil {
			select {
			case <-first:
			case <-r.ctx.Done():
			}
		}
		r.o.AwaitGateways(r.ctx)
		if r.ctx.Err() == nil {
			close(hold)
		}
	})
	return hold
}
