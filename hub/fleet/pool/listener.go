package pool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/internal/fleet"
	"petiole/node/ops/admin"
	"petiole/sync/link"
)

// Keys of the values in the meta state.
const (
	keyringKey = "edges/keyring"
	urlsKey    = "edges/urls/" // followed by a node's name; the value holds the URLs at which edges reach that node, separated by spaces
)

// ListenerOptions describe a node's listener for edges.
type ListenerOptions struct {
	// Hub must already be started. It must be configured with HubConfig.Clustered, and with the
	// Targets and the Registry of the [Member].
	Hub *link.Hub
	// Advertise are the URLs at which edges reach this node.
	Advertise []string
	// Describe returns the hub as this node sees it.
	Describe func() fleet.Hub
	// FindAccount loads an account that this node has not needed yet. It may be nil.
	FindAccount func(account string)
	// Explain describes what this node's connections to edges would do with a message. It may be
	// nil.
	Explain func(admin.WhyRequest) []admin.Path
}

// Listener shares one node's connected edges, certificates and URLs with the rest of the cluster. A
// node has one if it listens for edges.
type Listener struct {
	ListenerOptions
	m     *Member
	since time.Time
	work  *workers
	owner trackerOwner

	merging chan struct{} // a channel used as a lock; it guards the field merged and calls of Hub.MergeKeyring
	merged  uint64        // the meta state's revision of the set of certificates (keyring) that this node uses
}

// Listen shares a hub's certificates, URLs and edges with the cluster until Close. It does not
// block.
func (m *Member) Listen(o ListenerOptions) *Listener {
	l := &Listener{ListenerOptions: o, m: m, since: time.Now(), work: newWorkers(m.o), merging: make(chan struct{}, 1)}
	l.owner.lock, l.owner.since = make(chan struct{}, 1), l.since
	m.listener.Store(l)
	l.work.wg.Go(func() { l.Hub.Review() }) // check the connected edges again, because the registry of invited edges may have changed since the hub started
	l.work.follow(l.shareKeyring)
	l.work.follow(l.shareURLs)
	l.work.wg.Go(l.runTracker)
	l.work.wg.Go(l.watchNodes)
	return l
}

// Close must be called before the hub's Close, so that the edges' last state is stored while they
// are still connected. It waits only briefly for that write, because the other nodes may be
// stopping too.
func (l *Listener) Close() {
	stopped := make(chan struct{})
	l.m.work.wg.Go(func() {
		defer close(stopped)
		l.work.stop()
	})
	select {
	case <-stopped:
	case <-time.After(callTimeout):
	}
	l.m.listener.CompareAndSwap(l, nil)
}

// Sync waits until the hub has the cluster's certificates, URLs and invited edges.
func (l *Listener) Sync(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	err := l.m.o.Cluster.Sync(ctx)
	if err == nil {
		err = l.shareKeyring(ctx)
	}
	if err != nil {
		return fmt.Errorf("this needs a majority of the cluster (%w): start the nodes that `hub status` names as missing", err)
	}
	return l.m.Registry.Refresh()
}

// shareKeyring merges this node's certificates for edges (its keyring) into the cluster's, and uses
// the result.
func (l *Listener) shareKeyring(ctx context.Context) error {
	select {
	case l.merging <- struct{}{}:
		defer func() { <-l.merging }()
	case <-ctx.Done():
		return ctx.Err()
	}
	c := l.m.o.Cluster
	if _, rev := c.Value(keyringKey); rev != 0 && rev == l.merged {
		return nil
	}
	for ctx.Err() == nil {
		if err := c.Sync(ctx); err != nil { // catch up first, because the certificates in this node's meta state may be older than those that the node already uses
			return err
		}
		shared, rev := c.Value(keyringKey)
		update, err := l.Hub.MergeKeyring(shared)
		if err != nil {
			return err
		}
		if update == nil {
			l.merged = rev
			return nil
		}
		if err := c.Put(ctx, meta.Change{Key: keyringKey, Value: update, IfRev: cmp.Or(rev, meta.Absent)}); err != nil && !errors.Is(err, meta.ErrRevision) {
			return err
		}
	}
	return ctx.Err()
}

// shareURLs sends all nodes' URLs to the edges, and stores this node's URLs in the meta state.
func (l *Listener) shareURLs(ctx context.Context) error {
	c := l.m.o.Cluster
	if len(c.State().Nodes) == 0 { // no meta state yet, so edges keep the URLs that they have
		return nil
	}
	l.Hub.SetNodes(l.URLs())
	own := meta.Change{Key: urlsKey + l.m.o.Mesh.Name()}
	if len(l.Advertise) > 0 {
		own.Value = []byte(strings.Join(l.Advertise, " "))
	}
	if has, _ := c.Value(own.Key); slices.Equal(has, own.Value) {
		return nil
	}
	return c.Put(ctx, own)
}

// URLs returns the URLs of all nodes, running or not, in the same order on every node.
func (l *Listener) URLs() (urls []string) {
	c := l.m.o.Cluster
	for _, n := range c.State().Nodes {
		value, _ := c.Value(urlsKey + n.Name)
		urls = append(urls, strings.Fields(string(value))...)
	}
	slices.Sort(urls)
	return slices.Compact(urls)
}
