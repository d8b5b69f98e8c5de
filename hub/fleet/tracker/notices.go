package tracker

import (
	"reflect"
	"time"

	"petiole/internal/fleet"
)

// notices remembers the last notice of one kind that each edge was sent. An equal notice is repeated only on a new connection.
type notices[N any] map[id]sentNotice[N]

type sentNotice[N any] struct {
	connected time.Time
	notice    N
}

// send passes each edge's due notice to notify, which reports whether it has reached a link. notify may be nil.
func (n *notices[N]) send(edges []fleet.Edge, notify func(N) bool, due func(*fleet.Edge) (N, bool)) {
	if notify == nil {
		return
	}
	sent := notices[N]{}
	for i := range edges {
		e := &edges[i]
		notice, ok := due(e)
		last := (*n)[idOf(e)]
		if ok && (last.connected.Equal(e.Connected) && reflect.DeepEqual(last.notice, notice) || notify(notice)) {
			sent[idOf(e)] = sentNotice[N]{e.Connected, notice}
		}
	}
	*n = sent
}
