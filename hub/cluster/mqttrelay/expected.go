package mqttrelay

import (
	"context"
	"sync"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// expectations makes confirmations wait for all streams of the cluster. A stream without a leader has no
// subscription, and only the nodes with its replicas have it in their catalogs.
type expectations struct {
	mu      sync.Mutex
	state   *meta.State
	streams map[accounts.StreamID]*expectedStream
}

type expectedStream struct {
	*broker.Expectation
	entry *meta.Stream
}

// followStreams updates the expectations after each change, until Close.
func (r *Relay) followStreams() {
	changed := lifecycle.NewSignal()
	defer r.o.Cluster.WatchStreams(changed.Wake)()
	for {
		r.expectStreams()
		select {
		case <-changed:
		case <-r.ctx.Done():
			return
		}
	}
}

// confirmWithin limits the wait for the meta leader. It is less than the default of js_api_timeout, so a
// message is held and its publisher stays connected.
const confirmWithin = 2 * time.Second

// confirmStreams makes the expectations include every stream that existed at the call.
func (r *Relay) confirmStreams() error {
	ctx, cancel := context.WithTimeout(r.ctx, confirmWithin)
	defer cancel()
	err := r.o.Cluster.Sync(ctx)
	r.expectStreams()
	return err
}

// expectStreams makes the expectations match the current meta state.
func (r *Relay) expectStreams() {
	x := &r.expected
	x.mu.Lock()
	defer x.mu.Unlock()
	state := r.o.Cluster.State()
	if state == x.state {
		return
	}
	x.state = state
	if x.streams == nil {
		x.streams = map[accounts.StreamID]*expectedStream{}
	}
	for entry := range state.All() {
		s := x.streams[entry.Key()]
		if s == nil {
			s = &expectedStream{Expectation: r.o.Broker.Account().Named(entry.Account).ExpectStream(entry.Config.Name)}
			x.streams[entry.Key()] = s
		}
		if s.entry != entry {
			s.entry = entry
			s.Set(entry.Config.Subjects)
		}
	}
	for key, s := range x.streams {
		if state.Stream(key.Account, key.Name) == nil {
			s.Set(nil)
			delete(x.streams, key)
		}
	}
}
