package node

import (
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/subject"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
)

// A held MQTT message was never acknowledged, so it is no loss if its client leaves. But a device that keeps
// giving up must not go unnoticed. So an exported stream has an alarm until it stores a message again.

// abandoned has the exported streams that have stored nothing since a client gave up on them. The zero value is
// ready for use.
type abandoned struct {
	mu       sync.Mutex
	byStream map[accounts.StreamID]abandonment
}

type abandonment struct {
	lastSeq uint64 // of the stream
	msgs    uint64
	last    time.Time
}

// noteAbandoned is [petiole/internal/mqtt.Options.Abandoned].
func (n *Node) noteAbandoned(id accounts.StreamID, subj []byte) {
	selects := func(x config.Export) bool {
		bySubject := x.Set().Covers(subject.SetOf(string(subj)))
		return displayAccount(x.Account) == displayAccount(id.Account) && (x.Stream == id.Name || bySubject)
	}
	if !slices.ContainsFunc(n.Config().Exports, selects) {
		return
	}
	lastSeq, exists := n.lastSeq(id)
	if !exists {
		return
	}
	a := &n.abandoned
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byStream == nil {
		a.byStream = map[accounts.StreamID]abandonment{}
	}
	next := abandonment{lastSeq: lastSeq, msgs: 1, last: time.Now()}
	if earlier := a.byStream[id]; earlier.lastSeq == lastSeq {
		next.msgs += earlier.msgs
	}
	a.byStream[id] = next
}

// lastSeq reports false if the node has no replica of the stream.
func (n *Node) lastSeq(id accounts.StreamID) (seq uint64, exists bool) {
	if n.Engine == nil {
		return 0, false
	}
	st, exists := n.Engine.StreamOf(id.Account, id.Name)
	if !exists {
		return 0, false
	}
	return st.State().Last, true
}

// abandonedConditions returns an event for each stream in n.abandoned.
func (n *Node) abandonedConditions() (list health.List) {
	n.abandoned.mu.Lock()
	byStream := maps.Clone(n.abandoned.byStream)
	n.abandoned.mu.Unlock()
	for id, a := range byStream {
		lastSeq, exists := n.lastSeq(id)
		if !exists || lastSeq != a.lastSeq || time.Since(a.last) > health.Day {
			continue
		}
		c := health.ExportRefused.New("MQTT clients have left without an acknowledgement for %s, and stream %s has stored nothing since: make room in it, raise its limits, or bring it online",
			fleet.Plural(a.msgs, "message", "messages"), id.Name)
		stream := health.Object{Type: "stream", Account: displayAccount(id.Account), Name: id.Name}
		list.Add(c.Of(stream).Occurred(a.msgs, a.last))
	}
	slices.SortFunc(list, func(a, b health.Condition) int { return b.Last.Compare(a.Last) })
	return list
}
