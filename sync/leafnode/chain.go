package leafnode

import (
	"maps"
	"slices"
	"time"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
)

// In a chain, this server may lie between an edge and its hub. The edge takes any Petiole that leads to its hub for that
// hub, and marks its exported messages. But no export fills this server's streams. So it turns the marks into
// samples for the hub; see doubles.go.

// maxSampled bounds the streams for which one connection causes samples within sampleEvery.
const maxSampled = 256

// chain says whether the peer's hub lies beyond this server. Only the read loop uses it.
type chain struct {
	checked time.Time
	beyond  bool
	sampled map[string]bool // the streams, since checked
}

// passesOn reports whether the peer of another connection subscribes to the subject of an edge's hub.
func (c *conn) passesOn(subj string) bool {
	c.s.mu.Lock()
	members := slices.Collect(maps.Values(c.s.members))
	c.s.mu.Unlock()
	return slices.ContainsFunc(members, func(m *member) bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return m.conn != c && m.account == c.account && m.inbound.subs[broker.Interest{Subject: subj}] != nil
	})
}

// onExportMark reports whether a stream of this server gets the message on subj through the peer's export too.
func (c *conn) onExportMark(stream string, subj []byte) bool {
	state := &c.inbound.chain
	if time.Since(state.checked) >= sampleEvery {
		*state = chain{time.Now(), c.passesOn(guard.OwnHubPrefix + c.about.ServerID), map[string]bool{}}
	}
	if !state.beyond {
		return c.streamTakes(stream, subj)
	}
	if !state.sampled[stream] && len(state.sampled) < maxSampled {
		state.sampled[stream] = true
		c.inbound.batch.Publish(&broker.LeafMsg{Subject: []byte(guard.OwnHubPrefix + c.about.ServerID), Data: []byte(string(subj) + " " + stream)})
	}
	return false
}
