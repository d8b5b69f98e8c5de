package gateway

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"petiole/hub/cluster/peering"
	"petiole/internal/base/subject"
	"petiole/internal/nats/access/accounts"
)

// Stream describes one stream in the list (catalog) that a cluster announces to the others.
// Subjects is read-only.
type Stream struct {
	Account  string   `json:"account"`
	Name     string   `json:"name"`
	Subjects []string `json:"subjects,omitempty"`
	// PerCluster marks a stream that each cluster keeps for itself under the same name.
	PerCluster bool `json:"per_cluster,omitempty"`
	// UID is the stream's identity in hex.
	UID string `json:"uid,omitempty"`
	// Moves is the number of the stream's last completed move between clusters.
	Moves uint64 `json:"moves,omitempty"`
	// Home is set if the stream has left the announcing cluster, and names its new one.
	Home string `json:"home,omitempty"`
}

// RemoteStream is a stream of another cluster.
type RemoteStream struct {
	Stream
	Cluster   string
	Connected bool // false if the stream's cluster is disconnected; the entry then comes from the last list of streams that the cluster sent
}

// catalog lists the streams of one cluster.
type catalog map[accounts.StreamID]Stream

func catalogOf(streams []Stream) catalog {
	c := make(catalog, len(streams))
	for _, s := range streams {
		c[accounts.StreamID{Account: s.Account, Name: s.Name}] = s
	}
	return c
}

// catalogChange is the JSON content of a peering.TypeCatalog frame.
type catalogChange struct {
	Reset  bool     `json:"reset,omitempty"` // Put lists all of the cluster's streams, and replaces the earlier list
	Put    []Stream `json:"put,omitempty"`
	Delete []Stream `json:"delete,omitempty"`
}

// diff returns the change that turns the list of streams old into the list now. If old is nil, the
// change replaces the whole list.
func diff(old, now catalog) catalogChange {
	change := catalogChange{Reset: old == nil}
	for id, s := range now {
		if was, ok := old[id]; !ok || !was.equal(s) {
			change.Put = append(change.Put, s)
		}
	}
	for id := range old {
		if _, ok := now[id]; !ok {
			change.Delete = append(change.Delete, Stream{Account: id.Account, Name: id.Name})
		}
	}
	return change
}

// SetCatalog tells the other clusters which streams this cluster has. Only the changes are sent.
// Before the first call, the other clusters keep the list that they already have.
func (g *Gateway) SetCatalog(streams []Stream) {
	now := catalogOf(streams)
	g.mu.Lock()
	defer g.mu.Unlock()
	change := diff(g.catalog, now)
	g.catalog = now
	if change.Reset || len(change.Put)+len(change.Delete) > 0 {
		for in := range g.inbound {
			in.out.SendJSON(peering.TypeCatalog, change)
		}
		for _, r := range g.remotes {
			g.logDuplicates(change.Put, r)
		}
	}
}

func (g *Gateway) applyCatalog(r *remote, change *catalogChange) {
	defer g.saved.changed.Wake()
	g.mu.Lock()
	defer g.mu.Unlock()
	r.heard = true
	if change.Reset || r.catalog == nil {
		for _, s := range r.catalog {
			r.captures.setStream(s, false)
		}
		r.catalog = catalog{}
	}
	for _, s := range change.Put {
		r.captures.setStream(r.catalog[accounts.StreamID{Account: s.Account, Name: s.Name}], false)
		r.captures.setStream(s, true)
		r.catalog[accounts.StreamID{Account: s.Account, Name: s.Name}] = s
	}
	for _, s := range change.Delete {
		r.captures.setStream(r.catalog[accounts.StreamID{Account: s.Account, Name: s.Name}], false)
		delete(r.catalog, accounts.StreamID{Account: s.Account, Name: s.Name})
	}
	g.logDuplicates(change.Put, r)
}

// logDuplicates logs those of the changed streams that exist both in this cluster and in the remote
// cluster r. That can happen if two clusters create the same stream at the same moment. The caller
// holds g.mu.
func (g *Gateway) logDuplicates(changed []Stream, r *remote) {
	for _, s := range changed {
		id := accounts.StreamID{Account: s.Account, Name: s.Name}
		ours, here := g.catalog[id]
		if theirs, there := r.catalog[id]; here && there && r.heard && !s.PerCluster && !succeeds(ours, theirs) {
			g.log.Error("a stream exists in two clusters, and each uses its own: save the messages of one, then delete it",
				"account", s.Account, "stream", s.Name, "other_cluster", r.Name)
		}
	}
}

// Complete reports whether all known clusters are connected, which means that their lists of
// streams have arrived.
func (g *Gateway) Complete() bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return len(*g.connected.Load()) >= len(g.remotes)
}

// Unheard returns a cluster whose streams this node may not know, because that cluster has been
// unreachable since the node started. It returns "" if there is none.
func (g *Gateway) Unheard() (cluster string) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	for _, r := range g.remotes {
		if !r.heard && g.byName(r.Name) == nil {
			cluster = max(cluster, r.Name)
		}
	}
	return cluster
}

// Locate returns the cluster of the stream that [Gateway.Find] returns.
func (g *Gateway) Locate(account, name string) (cluster string, ok bool) {
	s, ok := g.Find(account, name)
	return s.Cluster, ok
}

// Streams lists an account's streams in other clusters, sorted by name and cluster.
func (g *Gateway) Streams(account string) []RemoteStream {
	return g.remoteStreams(func(_ *remote, s Stream) bool { return s.Account == account })
}

func (g *Gateway) remoteStreams(wanted func(*remote, Stream) bool) (list []RemoteStream) {
	g.mu.RLock()
	for _, r := range g.remotes {
		for _, entry := range r.catalog {
			if !wanted(r, entry) {
				continue
			}
			if s, elsewhere := g.resolve(r, entry); elsewhere {
				list = append(list, s)
			}
		}
	}
	g.mu.RUnlock()
	slices.SortFunc(list, func(a, b RemoteStream) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Cluster, b.Cluster))
	})
	return list
}

// conflicts describes this cluster's streams that share a name or subjects with a stream of another
// cluster. Such streams can be created during a network partition.
func (g *Gateway) conflicts() (texts []string) {
	g.mu.RLock()
	own := slices.Collect(maps.Values(g.catalog))
	g.mu.RUnlock()
	for _, theirs := range g.remoteStreams(func(r *remote, _ Stream) bool { return r.heard }) {
		for _, ours := range own {
			switch {
			case ours.Account != theirs.Account, ours.PerCluster, succeeds(ours, theirs.Stream):
			case ours.Name == theirs.Name:
				texts = append(texts, fmt.Sprintf("stream %q of account %q exists in cluster %q as well, and each cluster uses its own: save the messages of one, then delete it",
					ours.Name, ours.Account, theirs.Cluster))
			case subject.AnyOverlap(ours.Subjects, theirs.Subjects):
				texts = append(texts, fmt.Sprintf("stream %q of account %q shares subjects with stream %q in cluster %q, and only one stores each message: change the subjects of one",
					ours.Name, ours.Account, theirs.Name, theirs.Cluster))
			}
		}
	}
	slices.Sort(texts)
	return texts
}
