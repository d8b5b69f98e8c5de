package gateway

import (
	"cmp"
	"encoding/hex"
	"slices"

	"petiole/internal/nats/access/accounts"
)

// Is reports whether the entry describes the stream with this UID.
func (s Stream) Is(uid [16]byte) bool { return s.UID == hex.EncodeToString(uid[:]) }

func (s Stream) equal(o Stream) bool {
	return slices.Equal(s.Subjects, o.Subjects) && s.UID == o.UID && s.Moves == o.Moves && s.Home == o.Home
}

// succeeds reports whether a move explains why two clusters list a name, so that they are not in conflict.
func succeeds(a, b Stream) bool {
	return a.Home != "" || b.Home != "" || a.UID == b.UID && a.Moves != b.Moves
}

// resolve returns an entry of r's catalog with the cluster that has the stream. It reports false if that is this one.
func (g *Gateway) resolve(r *remote, s Stream) (RemoteStream, bool) {
	home := cmp.Or(s.Home, r.Name)
	return RemoteStream{s, home, g.byName(home) != nil}, home != g.o.Cluster
}

// Find returns a stream of another cluster, which may be disconnected. If several have it, the latest move wins,
// and then the first cluster by name. So an acknowledgement goes to the cluster that delivered the message.
func (g *Gateway) Find(account, name string) (best RemoteStream, found bool) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	for _, r := range g.remotes {
		entry, has := r.catalog[accounts.StreamID{Account: account, Name: name}]
		if s, elsewhere := g.resolve(r, entry); has && elsewhere && (!found || s.Moves > best.Moves || s.Moves == best.Moves && s.Cluster < best.Cluster) {
			best, found = s, true
		}
	}
	return best, found
}

// Moved lists the streams that other clusters have got by a move.
func (g *Gateway) Moved() []RemoteStream {
	return g.remoteStreams(func(r *remote, s Stream) bool { return r.heard && s.Moves > 0 })
}
