package multiraft

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/storage/replication"
	"petiole/storage/vfs"
)

// A transfer ends when the other node has been silent for too many ticks. The receiver turns to another
// source after sourceTicks, if that loses little work. In other cases both ends wait for transferTicks.
const (
	sourceTicks   = 30
	transferTicks = 300
)

var errRefused = errors.New("the node refuses")

// roomTicks is the longest delay before a snapshot that failed for lack of space is fetched again.
// It is also the least time between two warnings about that.
const roomTicks = 3000

// snapshots holds a replica's state for receiving and sending snapshots.
type snapshots struct {
	fetching                          bool
	source                            *peer
	cancelFetch                       context.CancelFunc
	unreserve                         func() // releases the storage that is reserved for the snapshot being downloaded; may be nil
	failures                          int
	fetchError                        string            // see Status.SnapshotError
	fetchBegan, fetchAfter, warnAfter int64             // ticks: when the last fetch began, and the earliest times for the next fetch and the next warning
	received                          *receivedSnapshot // a downloaded snapshot that waits to be installed or is being installed, or nil
	installed                         uint64            // the state machine's applied index in the last installed snapshot
	generation                        uint64            // a counter that changes whenever the state machine's state is damaged or replaced
	missed                            store             // the entries of a backfill that the state machine gets next; they are not in the log
	backfilled                        Progress
	retention                         retention
	hold                              hold
	tails                             []*Tail
}

// receivedSnapshot is a downloaded snapshot with its Raft metadata.
type receivedSnapshot struct {
	replication.Snapshot
	trailer
}

func (g *Group) tickSnapshots() {
	patience := int64(sourceTicks)
	if g.snapshotProgress().Total >= g.h.smallState() {
		patience = transferTicks
	}
	if g.fetching && g.source.transferSilence() > patience {
		g.cancelFetch()
	}
	if g.damage == nil && g.detached() {
		g.setDamage(fmt.Errorf("the state ends at entry %d, but the log begins after entry %d", g.applied, g.store.before.index))
	}
	if g.damage == nil && g.catchUp.reached { // another leader may have had the entries
		g.fetchError = ""
	}
	if g.damage != nil {
		g.fetch(0)
	} else if g.outOfRoom() && g.role != raft.StateLeader {
		g.fetch(g.applied + 1) // try a snapshot, because the stream may have shrunk enough for one to fit
	}
}

func (g *Group) snapshotProgress() (p Progress) {
	if m, ok := g.machine.(replication.Sizer); ok && g.fetching {
		p.Done, p.Total = m.Received()
	}
	return p
}

// outOfRoom reports whether the replica has no space for its next entry. Either it has reached its
// quota, or the log is full and cannot be trimmed because the state machine cannot save.
func (g *Group) outOfRoom() bool { return g.blocked || len(g.unwritten) > 0 && g.saveAfter != 0 }

// fetch starts a backfill or the download of a snapshot, in the background. Either must reach the
// index need. Any member can supply it, because a state machine holds only committed entries.
// Each member is tried twice, the leader first.
func (g *Group) fetch(need uint64) {
	if g.fetching || g.h.now.Load() < g.fetchAfter {
		return
	}
	var sources []ReplicaID
	if g.lead != 0 && g.lead != g.self {
		sources = append(sources, g.lead)
	}
	for _, m := range g.others {
		if m.id != g.lead && !m.peer.missed() && m.flags&(flagLost|flagFull) == 0 {
			sources = append(sources, m.id)
		}
	}
	if len(sources) == 0 {
		return
	}
	first := g.failures / 2 % len(sources)
	sources, need = slices.Concat(sources[first:], sources[:first]), max(need, g.store.base.index)
	ctx, cancel := context.WithCancel(g.ctx)
	g.fetching = true
	g.source = g.h.peers.get(sources[0].Node())
	g.cancelFetch = cancel
	g.fetchBegan = g.h.now.Load()
	g.tasks++
	go func() {
		defer cancel()
		a, err := g.download(ctx, sources, need)
		g.endTask(func() {
			g.received = a
			if a == nil {
				g.endFetch(err)
			}
		})
	}()
}

func (g *Group) endFetch(err error) {
	if g.unreserve != nil {
		g.unreserve()
	}
	g.fetching = false
	g.received = nil
	g.unreserve = nil
	g.backfilled = Progress{}
	if err == nil {
		g.failures, g.fetchError = 0, ""
		g.warnAfter, g.refusedUntil = 0, 0
		return
	}
	if vfs.IsNoSpace(err) || errors.Is(err, ErrQuota) {
		g.awaitRoom(err)
		return
	}
	g.fetchAfter = g.h.now.Load() + 1<<min(g.failures, 5)
	g.failures++
	if g.failures%32 == 3 && g.raft != nil {
		g.log.Warn("a replica cannot get a snapshot, and keeps trying", "from_node", g.source.node, "err", err)
	}
	if g.failures >= 3 {
		g.fetchError = err.Error() + "; check the logs of the nodes, and the network between them"
	}
}

// awaitRoom postpones the next download of a snapshot after one has failed for lack of space. The
// longer the failed transfer took, the longer the delay, so that useless transfers keep the disk
// busy for only a small part of the time.
func (g *Group) awaitRoom(err error) {
	now := g.h.now.Load()
	g.fetchAfter = now + min(1<<min(g.failures, 7)+4*(now-g.fetchBegan), roomTicks)
	text := "a replica has no room for a snapshot, and stays behind. Make room on this node's disk, or purge the stream; it then continues by itself"
	g.fetchError = err.Error() + "; make room on that disk, or purge streams"
	if errors.Is(err, ErrQuota) {
		g.fetchError = "" // Status.Full reports it
		text = "a replica has reached this node's storage limit, and stays behind. Raise the limit, or purge or move streams; it then continues by itself"
		g.fetchAfter = now + 1<<min(g.failures, 5) // retry soon, because the quota refused the snapshot before anything was copied
		if !g.blocked {                            // make sure that the replica counts as full until after the next attempt to download a snapshot
			g.refusedUntil = g.fetchAfter + 2*electionTicks
		}
	} else {
		g.h.starved.Store(true)
	}
	g.failures++
	if now >= g.warnAfter {
		g.warnAfter = now + roomTicks
		g.log.Warn(text, "err", err)
	}
}

// download fetches a snapshot from the first source, or returns none after a backfill. It runs without
// the mutex.
func (g *Group) download(ctx context.Context, sources []ReplicaID, need uint64) (*receivedSnapshot, error) {
	if !g.id.IsMeta() {
		if !g.h.fetches.acquire(ctx) {
			return nil, ctx.Err()
		}
		defer g.h.fetches.release()
	}
	if err := g.backfill(ctx, sources, need); !errors.Is(err, errNoBackfill) {
		return nil, err
	}
	source := sources[0]
	if g.quota != nil { // quota is set before Start, so it needs no lock
		release, err := g.quota.Reserve(ctx, source.Node())
		if err != nil {
			return nil, err
		}
		g.drive(func() { g.unreserve = release })
	}
	c, hangUp, err := g.request(ctx, source, wireVersion, need)
	if err != nil {
		return nil, err
	}
	defer hangUp()
	a := &receivedSnapshot{}
	if a.Snapshot, err = g.machine.Receive(ctx, &c.c); err != nil {
		return nil, err
	}
	if err := a.readTrailer(&c.c, g.self); err != nil {
		return nil, errors.Join(err, a.Discard())
	}
	return a, nil
}

// request takes the mutex, connects to a source, and waits until that accepts a transfer. The
// connection ends with ctx, or with hangUp.
func (g *Group) request(ctx context.Context, source ReplicaID, version uint64, indexes ...uint64) (_ *CopyConn, hangUp func(), _ error) {
	g.drive(func() { g.source, g.backfilled = g.h.peers.get(source.Node()), Progress{} })
	conn, err := g.h.o.Transport.Dial(ctx, source.Node())
	if err != nil {
		return nil, nil, err
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	hangUp = func() {
		stop()
		conn.Close()
	}
	var refusal []byte
	c := newCopyConn(conn, g.h.peers.get(source.Node()))
	head := appendUints(nil, version, uint64(g.id), uint64(source), uint64(g.self))
	if err = c.c.send(appendUints(head, indexes...)); err == nil {
		refusal, err = c.c.next()
	}
	if len(refusal) > 0 {
		err = fmt.Errorf("%w: %s", errRefused, refusal)
	}
	if err != nil {
		hangUp()
		return nil, nil, err
	}
	return c, hangUp, nil
}

func (a *receivedSnapshot) readTrailer(c *chunks, self ReplicaID) error {
	if _, err := io.Copy(io.Discard, c); err != nil {
		return err
	}
	b, err := c.next()
	if err == nil {
		a.trailer, err = decodeTrailer(b, self)
	}
	return err
}

// install installs a received snapshot. It runs on a worker. The state machine installs the
// snapshot before raft learns of it. A crash in between leaves the state machine ahead of its log,
// which is harmless.
func (g *Group) install() {
	var a *receivedSnapshot
	var useful bool
	g.do(func() {
		a = g.received
		ahead := a.id.index > g.commit
		savesRoom := g.outOfRoom() && a.id.index > g.applied
		catchesUp := (ahead || savesRoom) && g.role != raft.StateLeader
		repairs := g.damage != nil && a.id.index >= g.store.base.index
		useful = g.raft != nil && g.leading == 0 && (catchesUp || repairs)
		if useful {
			g.generation++
			g.abandon(replication.Unknown)
		}
	})
	if !useful {
		err := a.Discard()
		g.do(func() { g.endFetch(err) })
		return
	}
	index := a.Index()
	err := a.Install()
	if err != nil {
		_ = a.Discard() // the error is ignored, because Install may already have consumed the snapshot
	}
	g.do(func() {
		g.generation++
		g.endFetch(err)
		if err != nil {
			g.setDamage(fmt.Errorf("install a snapshot: %w", err))
		} else if g.raft != nil {
			g.restore(a, index)
		}
	})
	// Check for damage again. While the old state counted as damaged, a report of damage in the new
	// state would have been ignored.
	if _, err := g.machine.Applied(); err != nil {
		g.Damaged(err)
	}
}

// restore makes the log continue after an installed snapshot.
func (g *Group) restore(a *receivedSnapshot, index uint64) {
	g.log.Info("installed a snapshot", "index", a.id.index, "from_node", g.source.node)
	g.damage = nil
	g.blocked = false
	g.applied = a.id.index
	if index < g.store.floor {
		g.store.floor = index
		g.saveRestartPoint()
	}
	g.continueAfter(a.trailer, index)
}

// continueAfter tells raft that the state machine has durably reached the entry that t names. saved is
// the machine's own index.
func (g *Group) continueAfter(t trailer, saved uint64) {
	g.installed, g.saveAfter = saved, 0
	if t.id.index <= g.commit {
		return
	}
	// Raft acknowledges the snapshot to the sender named in the message. Name the leader as sender
	// only if its term is not older than that of the snapshot's source. Otherwise the leader's log
	// may lack the snapshot's index.
	var sender uint64
	if g.term >= t.term {
		sender = uint64(g.lead)
	}
	_ = g.raft.Step(&pb.Message{ // never fails
		Type:     pb.MsgSnap.Enum(),
		From:     &sender,
		Term:     new(max(g.term, t.term)),
		Snapshot: raftSnapshot(t.id, t.conf),
	})
}
