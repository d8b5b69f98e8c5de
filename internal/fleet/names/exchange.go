package names

import (
	"container/list"
	"context"
)

// ClaimOrigin says where a directory has a claim from.
type ClaimOrigin struct {
	Node    string `json:"node,omitempty"`    // another node of this cluster
	Cluster string `json:"cluster,omitempty"` // another cluster
	Invited bool   `json:"-"`                 // this node's registry of invited edges
}

var (
	local    ClaimOrigin // a connection to this node
	registry = ClaimOrigin{Invited: true}
)

// Scope selects the claims that a reader gets.
type Scope int

// A node reads each other node of its cluster, and one node of each other cluster.
const (
	OwnClaims Scope = iota
	ClusterClaims
)

func (s Scope) covers(src ClaimOrigin) bool {
	return src.Cluster == "" && (src.Node == "" || s == ClusterClaims)
}

// Cursor says how far a reader has got. The zero value asks for all claims.
type Cursor struct {
	Epoch uint64 `json:"epoch,omitempty"`
	Seq   uint64 `json:"seq,omitempty"`
}

// Changes brings a reader up to its Cursor.
type Changes struct {
	Cursor
	Reset  bool             `json:"reset,omitempty"` // Put has all claims
	Put    map[string]Claim `json:"put,omitempty"`
	Delete []string         `json:"delete,omitempty"`
}

// minTombstones is how many deletions a directory remembers at least. A reader that is further
// behind gets all claims again.
const minTombstones = 1024

// feed numbers a directory's changes for its readers. The directory's lock guards it.
type feed struct {
	seq        uint64
	latest     [ClusterClaims + 1]uint64 // by scope, the sequence of the latest change
	floor      uint64                    // deletions up to this sequence are forgotten
	tombstones int
	order      list.List     // the entries by sequence, so that a reader costs only what has changed
	wake       chan struct{} // closed at the next change; nil if no reader waits
}

// publish gives a changed entry the next sequence, and wakes the readers.
func (d *Directory) publish(e *entry) {
	d.seq++
	e.seq = d.seq
	if e.inFeed == nil {
		e.inFeed = d.order.PushBack(e)
	}
	d.order.MoveToBack(e.inFeed)
	for scope := range ClusterClaims + 1 {
		if scope.covers(e.source) {
			d.latest[scope] = d.seq
		}
	}
	if d.wake != nil {
		close(d.wake)
		d.wake = nil
	}
}

// nextChange returns a channel that publish closes.
func (d *Directory) nextChange() <-chan struct{} {
	if d.wake == nil {
		d.wake = make(chan struct{})
	}
	return d.wake
}

// prune forgets the deletions once they outnumber the claims.
func (d *Directory) prune() {
	if d.tombstones > minTombstones && 2*d.tombstones > len(d.entries) {
		for id, e := range d.entries {
			if e.deleted {
				delete(d.entries, id)
				d.order.Remove(e.inFeed)
			}
		}
		d.floor, d.tombstones = d.seq, 0
	}
}

// Await returns the changes after a cursor. It waits until there are some, or ctx ends.
func (d *Directory) Await(ctx context.Context, scope Scope, after Cursor) (*Changes, error) {
	for {
		changes, wake := d.changesAfter(scope, after)
		if changes != nil {
			return changes, nil
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (d *Directory) changesAfter(scope Scope, after Cursor) (*Changes, <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if after.Epoch == d.epoch && after.Seq >= d.latest[scope] {
		return nil, d.nextChange()
	}
	c := &Changes{Cursor: Cursor{d.epoch, d.seq}, Reset: after.Epoch != d.epoch || after.Seq < d.floor, Put: map[string]Claim{}}
	for at := d.order.Back(); at != nil; at = at.Prev() {
		e := at.Value.(*entry)
		switch {
		case e.seq <= after.Seq && !c.Reset:
			return c, nil
		case !scope.covers(e.source):
		case !e.deleted:
			c.Put[e.source.Node+"/"+e.id] = e.Claim
		case !c.Reset:
			c.Delete = append(c.Delete, e.source.Node+"/"+e.id)
		}
	}
	return c, nil
}

// Apply takes the changes that another node's [Directory.Await] has returned.
func (d *Directory) Apply(from ClaimOrigin, c *Changes) {
	d.change(func() {
		if c.Reset {
			d.replace(from, c.Put)
			return
		}
		for _, id := range c.Delete {
			if e := d.entries[entryID{from, id}]; e != nil {
				d.remove(e)
			}
		}
		for id, claim := range c.Put {
			d.put(entryID{from, id}, claim)
		}
	})
}

// replace makes claims the only ones of a source.
func (d *Directory) replace(from ClaimOrigin, claims map[string]Claim) {
	for id, e := range d.entries {
		if id.source != from {
			continue
		}
		if _, kept := claims[id.id]; !kept {
			d.remove(e)
		}
	}
	for id, c := range claims {
		d.put(entryID{from, id}, c)
	}
}

// Lose says that a source has become unreachable. Its claims are offline until its next reset.
func (d *Directory) Lose(from ClaimOrigin) {
	d.change(func() {
		for id, e := range d.entries {
			if id.source == from && !e.deleted && !e.Offline {
				d.disconnect(e)
			}
		}
	})
}
