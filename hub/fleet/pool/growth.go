package pool

import (
	"context"
	"errors"
	"fmt"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
)

// A stream that edges fill or import must outlast a node. If a client has created it with one replica, the node that has
// this replica makes it grow to three.

// growEvery is how often a node looks for such streams.
const growEvery = 3 * time.Second

func (m *Member) keepGrowing() {
	for retry.Sleep(m.work.ctx, growEvery) {
		m.ungrown.Store(new(m.growStreams(m.work.ctx)))
	}
}

// Conditions lists this node's streams that stay at one replica although edges depend on them.
func (m *Member) Conditions() health.List {
	if list := m.ungrown.Load(); list != nil {
		return *list
	}
	return nil
}

// growStreams returns a note for each stream that cannot grow.
func (m *Member) growStreams(ctx context.Context) (notes health.List) {
	state := m.o.Cluster.State()
	if len(state.Nodes) < meta.GrownReplicas {
		return nil
	}
	var planned map[accounts.StreamID]bool
	for _, st := range m.o.Engine.Streams() {
		s := state.Stream(st.Account(), st.Name())
		if s == nil || s.Config.Replicas > 1 {
			continue
		}
		if planned == nil {
			planned = m.Registry.PlannedStreams()
		}
		if !planned[accounts.StreamID{Account: s.Account, Name: st.Name()}] && !st.Ingests() {
			continue
		}
		if err := m.grow(ctx, s, st); err != nil {
			note := health.ReplicaSingle.New("stream %s has one replica, so its edges depend on this node: %v", st.Name(), err)
			notes.Add(note.Of(health.Object{Type: "stream", Account: accounts.Short(s.Account), Name: st.Name()}))
		}
	}
	return notes
}

// grow returns why the stream cannot have further replicas, or nil if it is about to get them.
func (m *Member) grow(ctx context.Context, s *meta.Stream, st *jetstream.Stream) error {
	if s.Grows {
		return errors.New("two further nodes must be online, suit its placement, and have room for its max_bytes")
	}
	if !s.MayGrow() {
		return errors.New("a client has set that number: update the stream with three, and let the programs that update it ask for three")
	}
	size := int64(st.State().Bytes)
	if !st.RoomForReplicas(meta.GrownReplicas) {
		return errors.New("raise the storage limit of its account, against which three replicas would count")
	}
	for name, n := range m.survey(ctx) {
		if name != m.o.Mesh.Name() && !n.hasRoom(size) {
			return fmt.Errorf("make room for %d MiB on node %s", 2*size>>20+1, name)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	return m.o.Cluster.GrowStream(ctx, s)
}

// hasRoom reports whether the node can take a replica of that size, and as much again.
func (s *nodeState) hasRoom(size int64) bool {
	return (s.Node.Free < 0 || s.Node.Free >= 2*size) && (s.Left == nil || *s.Left >= 2*size)
}
