// Package cluster joins several hubs into one cluster. It maintains this node's replica of the meta
// state, and makes the local store match that state. README.md explains the protocols.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/hub/cluster/routes"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
	"petiole/storage/vfs"
)

const (
	tick        = 250 * time.Millisecond // polling interval for conditions that send no notification
	retryPause  = 20 * time.Millisecond  // delay before a call is retried
	callTimeout = 10 * time.Second       // the timeout of an operation whose context has no deadline
	// bestEffortWait bounds a wait that is only a convenience for clients, so that one unresponsive
	// node does not fail their request.
	bestEffortWait = time.Second
)

// Options configures a node. Name is required, and so is Dir if there is an Engine.
type Options struct {
	FS      vfs.FS // default vfs.OS
	Dir     string // the subdirectory "cluster" of the store directory
	Name    string // the server name
	Cluster string
	// Nodes names the founders: the nodes that must all be connected to form a new cluster. By
	// default they are the nodes that the routes reach.
	Nodes []string
	Tags  []string
	// UniqueTag is a prefix of server tags, such as "az:". The nodes that hold replicas of one
	// stream must each have a different tag with this prefix.
	UniqueTag string
	// Engine is nil on a node without JetStream. Such a node stores nothing and is not a member.
	Engine *jetstream.Engine
	// System returns the system account, in which advisories are also published, or nil. The
	// function itself may be nil.
	System func() *broker.Account
	Log    *slog.Logger
	// OnFail is called when a write or sync has failed. The process must then exit.
	OnFail func(error)
	// Host tunes the replicated log. Only Budget, SegmentSize, KeepFree and Full are used.
	Host multiraft.Options

	protocol protocol // only tests set it
}

// Node is this server's part of the cluster. Its operations work on any member. Their errors are of
// type [*api.Error]; after [api.ErrClusterNotAvail] the outcome is unknown.
type Node struct {
	o       Options
	log     *slog.Logger
	changes *notifier
	dir     *directory
	machine *machine
	net     transport
	moves   func() []MoveProgress   // see ReportMoves
	remote  map[string]accountUsage // the other nodes' storage usage, as last passed to this node's accounts; only shareUsage uses it

	// These fields are nil without an engine.
	host    *multiraft.Host
	member  *membership
	local   *reconciler
	history *history

	started   time.Time
	opened    atomic.Bool               // true once Open has set the fields above
	founders  atomic.Pointer[[]string]  // replaces Options.Nodes, unless it is nil
	graceEnd  atomic.Pointer[time.Time] // until when a sole founder waits for other nodes before it founds a cluster; nil before MeshStarted
	ready     chan struct{}
	markReady func()
	ctx       context.Context
	cancel    context.CancelFunc
	wg        sync.WaitGroup
}

// Open reads the node's identity, its meta state and its replicated log.
func Open(o Options) (*Node, error) {
	if o.FS == nil {
		o.FS = vfs.OS
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.OnFail == nil {
		o.OnFail = func(error) {}
	}
	if o.protocol.version == 0 {
		o.protocol = protocol{meta.Version, commandVersion}
	}
	n := &Node{o: o, log: o.Log, changes: newNotifier(), remote: map[string]accountUsage{}, ready: make(chan struct{}), started: time.Now()}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.markReady = sync.OnceFunc(func() { close(n.ready) })
	n.dir = newDirectory(o.Name, o.protocol.version, n.changes.raise)
	n.net.dir = n.dir
	n.moves = func() []MoveProgress { return nil }
	disk := files{o.FS, o.Dir, o.OnFail}
	n.machine = newMachine(disk, o.protocol.version, n.stateChanged)
	if o.Engine == nil {
		n.markReady()
		return n, nil
	}
	if err := n.openStore(disk); err != nil {
		n.cancel()
		return nil, fmt.Errorf("open the cluster's state in %s: %w", o.Dir, err)
	}
	n.opened.Store(true)
	return n, nil
}

func (n *Node) openStore(disk files) error {
	if err := disk.fs.MkdirAll(disk.dir); err != nil {
		return err
	}
	id, err := loadIdentity(disk, n.o.Name, n.log)
	if err != nil {
		return err
	}
	if id.Cluster == "" {
		err = disk.remove(stateFile) // the node belongs to no cluster, so any saved meta state is left over from an earlier identity
	} else {
		err = n.machine.load(n.log)
	}
	if err != nil {
		return err
	}
	ho := n.o.Host
	ho.FS, ho.Dir, ho.Transport, ho.Log, ho.OnFail, ho.OnChange = disk.fs, disk.dir, &n.net, n.log, n.o.OnFail, n.groupChanged
	ho.OnRollback = func(evidence string) { n.history.rolledBack(evidence) }
	if ho.Full == nil {
		ho.Full = n.o.Engine.Full
	}
	if n.host, err = multiraft.Open(ho); err != nil {
		return err
	}
	if n.history, err = openHistory(n, disk); err == nil {
		n.member, err = openMembership(n, disk, id)
	}
	if err != nil {
		return errors.Join(err, n.host.Close())
	}
	n.local = newReconciler(n)
	return nil
}

// Start registers the node with a mesh that has not started yet, and starts the replicas found on
// disk. The replicas serve clients once the node has caught up with a meta leader, or has given up
// waiting for one.
func (n *Node) Start(m *routes.Mesh) {
	n.net.mesh.Store(m)
	m.Watch(n.peerChanged)
	serve(m, pollService, n.servePoll)
	n.wg.Go(func() { n.changes.run(n.ctx, n.reviewPeers) })
	n.every(tick, n.announceFounders)
	if n.host == nil {
		return
	}
	n.net.receive(n.host)
	serve(m, metaService, membersOnly(n, n.serveMeta))
	serve(m, settleService, membersOnly(n, n.serveSettle))
	serve(m, stepDownService, membersOnly(n, n.serveStepDown))
	serve(m, reportService, membersOnly(n, n.serveReport))
	serve(m, erasureService, membersOnly(n, n.serveErasure))
	serve(m, digestService, membersOnly(n, n.serveDigest))
	serve(m, donationService, membersOnly(n, n.serveDonation))
	serve(m, historyService, membersOnly(n, n.history.serveRunReport))
	serve(m, sizeService, membersOnly(n, n.serveSize))
	serve(m, readIndexService, membersOnly(n, n.serveReadIndex))
	n.local.start()
	n.member.start()
	n.onEveryChange((&metaController{n: n}).work)
	n.every(tick, (&advisor{n: n}).work)
	n.every(tick, n.shareUsage)
	n.every(2*tick, n.member.diagnose)
	n.wg.Go(func() { n.machine.autosave(n.ctx) })
	n.wg.Go(func() { n.history.autosave(n.ctx) })
}

// Leave prepares the node for stopping: it hands all leaderships to other nodes. From then on, new
// replicas are placed on other nodes if possible.
func (n *Node) Leave(ctx context.Context) error {
	if n.host == nil {
		return nil
	}
	n.dir.edit(func(c *nodeInfo) { c.Stopping = true })
	return n.host.HandOver(ctx)
}

// Close stops the node without handing its leaderships to other nodes. The caller closes the engine
// afterwards.
func (n *Node) Close() error {
	if !n.dir.close() {
		return nil
	}
	n.cancel()
	if n.host == nil {
		n.wg.Wait()
		return nil
	}
	err := n.host.Close() // closing the host also unblocks the callers that wait for the outcome of a proposal
	n.wg.Wait()
	if err == nil {
		n.history.save()
		if err = n.machine.Save(); vfs.IsNoSpace(err) {
			return nil // a full disk is no error here, because the Raft log still has the unsaved entries
		}
	}
	return err
}

// Ready returns a channel that is closed once the node is a member of the cluster and has a meta
// state. That may be the state from its disk, if the node has not caught up yet.
func (n *Node) Ready() <-chan struct{} { return n.ready }

// State returns this node's copy of the meta state. It is empty before the node has joined.
func (n *Node) State() *meta.State { return n.machine.state.Load() }

// Host returns the node's replicated groups, or nil without an engine.
func (n *Node) Host() *multiraft.Host { return n.host }

// Watch calls fn after the state, the leaders or the connected nodes have changed. Several changes
// may be coalesced into one call. fn must not block.
func (n *Node) Watch(fn func()) (cancel func()) { return n.changes.watch(allChanges, fn) }

// WatchStreams is like Watch, but skips changes of values alone. Each edge that joins makes one.
func (n *Node) WatchStreams(fn func()) (cancel func()) { return n.changes.watch(exceptValues, fn) }

// Value returns the value that the meta state stores under key, and its revision. The revision is 0
// if the key does not exist.
func (n *Node) Value(key string) (value []byte, rev uint64) {
	v := n.State().Value(key)
	return v.Data, v.Rev
}

// Values yields the meta state's key-value entries whose keys have the prefix. All come from the
// same version of the state.
func (n *Node) Values(prefix string) iter.Seq2[string, meta.Value] { return n.State().Values(prefix) }

// Put changes key-value entries of the meta state atomically. If a change's revision condition
// fails, Put changes nothing and returns [meta.ErrRevision]. When it returns, [Node.State] reflects
// the outcome.
func (n *Node) Put(ctx context.Context, changes ...meta.Change) error {
	if len(changes) == 0 {
		return nil
	}
	for _, c := range changes {
		if !utf8.ValidString(c.Key) {
			return api.ErrBadRequest
		}
	}
	res, err := n.propose(ctx, meta.Command{Put: changes})
	if err == nil && res.Stale {
		return meta.ErrRevision
	}
	return err
}

// stateChanged is called when the meta state has changed for the given streams. If all is true, any
// stream may have changed.
func (n *Node) stateChanged(c stateChange) {
	if c.onlyValues {
		n.changes.raiseValues()
		return
	}
	if c.all {
		n.local.markAll()
	}
	n.local.queue.add(c.keys...)
	n.changes.raise()
}

func (n *Node) groupChanged(id multiraft.ID) {
	switch {
	case !n.opened.Load(): // the node is still opening; ignore the change, because Start checks all groups
	case meta.Family(id) == multiraft.Meta:
		n.member.announce()
	default:
		n.local.groupChanged(id)
	}
}

// every calls fn at intervals until Close.
func (n *Node) every(d time.Duration, fn func()) {
	n.wg.Go(func() {
		for fn(); retry.Sleep(n.ctx, d); {
			fn()
		}
	})
}

// onEveryChange calls fn after each change and each tick until Close.
func (n *Node) onEveryChange(fn func()) {
	n.wg.Go(func() {
		_ = n.await(n.ctx, func() bool { fn(); return false }) // returns when n.ctx ends
	})
}

// await waits until done returns true. It calls done after each change and each tick.
func (n *Node) await(ctx context.Context, done func() bool) error {
	var ticks <-chan time.Time
	for {
		next := n.changes.next()
		if done() {
			return nil
		}
		if ticks == nil {
			ticks = time.Tick(tick)
		}
		select {
		case <-next:
		case <-ticks:
		case <-ctx.Done():
		case <-n.ctx.Done():
		}
		if ctx.Err() != nil || n.ctx.Err() != nil {
			return api.ErrClusterNotAvail
		}
	}
}

// awaitFor is await with the timeout d. It reports whether done returned true.
func (n *Node) awaitFor(ctx context.Context, d time.Duration, done func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	return n.await(ctx, done) == nil
}

// ensureDeadline gives ctx a deadline if it has none.
func ensureDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, callTimeout)
}
