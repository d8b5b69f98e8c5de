package router

import (
	"strings"
	"sync"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/mover"
	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// linger is how long a node still takes a moved stream's publishes after it has stopped asking for them.
const linger = 2 * time.Second

// holds keeps the subjects of the streams that leave this cluster. A publish that finds no leader then waits in
// its stream's queue, and follows the stream.
type holds struct {
	mu     sync.Mutex
	state  *meta.State
	byMove map[meta.MoveID][]*broker.Subscription
}

// updateHolds makes the holds match the meta state.
func (r *Router) updateHolds() {
	h := &r.holds
	h.mu.Lock()
	defer h.mu.Unlock()
	state := r.o.Cluster.State()
	if state == h.state {
		return
	}
	next := map[meta.MoveID][]*broker.Subscription{}
	for m := range state.Moves() {
		if m.In(meta.Preparing, meta.Leaving, meta.Left) {
			a := r.account(m.Account)
			next[m.MoveID], _ = jetstream.Hold(a.Account, h.byMove[m.MoveID], jetstream.Spec(m.Stream.Spec), a.hold) // cannot fail: the subjects are valid
			delete(h.byMove, m.MoveID)
		}
	}
	for id, subs := range h.byMove {
		a := r.account(id.Account)
		hidden := a.HideLeader(subs)
		r.life.Go(func() {
			retry.Sleep(r.life.Context(), linger)
			_, _ = a.ResubscribeLeader(hidden, nil, id.Name, 0, nil) // unlike Close, this fails no message that is being routed
		})
	}
	h.state, h.byMove = state, next
}

// hold takes a publish that has found no leader. Its publisher may hold a stream's lock, so it calls no engine.
func (a *account) hold(m *broker.Msg) {
	t := jetstream.TargetOf(m)
	if waiting, _ := a.waiting(a.keyOf(&t, m)); !waiting && a.toCluster(a.r.Home(a.Name(), t.Stream), m) {
		return
	}
	if err := a.enqueue(&t, m, true); err != nil {
		a.refuse(m, err)
	}
}

// refuseHeld fails a held publish. One whose publisher awaits no answer counts as dropped.
func (a *account) refuseHeld(stream string, m *broker.Msg) {
	if len(m.Reply) > 0 {
		a.PublishBytes(m.Reply, nil, nil, api.AppendPubErr(nil, stream, api.ErrClusterNotAvail))
	} else if a.r.o.RecordEvent != nil {
		k := accounts.StreamID{Account: a.Name(), Name: strings.Clone(stream)}
		c := health.MoveDropped.New("messages for stream %s were dropped, because its move held them for over %v or they exceeded %d MiB; publish them again, and wait for acknowledgements",
			k, leaderTimeout, streamBudget>>20)
		a.r.o.RecordEvent(c.Of(mover.Object(k)).Occurred(1, time.Now()))
	}
}
