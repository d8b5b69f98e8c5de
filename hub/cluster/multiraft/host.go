// Package multiraft runs all Raft groups of a node on one shared log, so that one sync serves them all.
//
//	Propose ─► batch ─► raft ─┬─► log ─► sync ──────────┬─► commit ─► worker ─► Machine.Apply
//	                          └─► peers ─► their syncs ─┘
//
// A group has a mutex but no goroutine. Raft is stepped by the goroutine that has an event for it:
// a proposer, the transport's reader, the log after a sync, or the ticker. Nothing blocks under
// that mutex. Only workers and background tasks call the state machines ("machines" for short), so
// a slow machine delays neither heartbeats nor votes.
//
// README.md explains recovery, snapshots and trimming.
package multiraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"petiole/storage"
	"petiole/storage/wal"
)

// Host holds a node's replicas. Its methods are safe for concurrent use.
type Host struct {
	o      Options
	wal    *wal.Log
	ctx    context.Context
	cancel context.CancelFunc
	loops  sync.WaitGroup
	found  Start

	// A goroutine may lock mu while it holds a group's mutex.
	mu      sync.RWMutex
	groups  map[ID]*Group
	edits   map[ID]*edit
	early   map[ID]earlyVote
	number  storage.GroupID                 // the highest number that a replica has in the shared log
	ended   map[storage.GroupID]storage.LSN // the LSN of the last record of each removed or replaced replica, until the log is trimmed past it
	closing bool

	archive  archive
	checksum replicaChecksum
	peers    peers
	workers  workers
	kicks    groupSet // the groups that have proposals to submit to raft
	stalled  groupSet // groups that wait for space in the log
	changes  groupSet // the groups for which Options.OnChange has yet to be called

	fetches, saves semaphore
	trimming       semaphore
	carried        int64 // the total size of the entries that trimming has copied to the log's end because they are still needed; guarded by the lock h.trimming

	now      atomic.Int64 // the current time, in ticks
	stamp    atomic.Int64 // the total size in memory of all entries appended so far; it serves as the clock by which an entry's age is measured
	proposed atomic.Int64 // bytes of commands that were proposed on this node and are not applied yet
	unsynced atomic.Int64 // bytes that were appended to the log and are not synced yet
	appended atomic.Bool  // records have been appended since the log was last asked to sync
	logFull  atomic.Bool
	starved  atomic.Bool // a snapshot has found no space, so the archive must give up its own
}

// Open recovers the replicas in o.Dir. Each one is inactive until [Group.Start].
func Open(o Options) (*Host, error) {
	if o.FS == nil || o.Dir == "" || o.Transport == nil {
		return nil, errors.New("group: FS, Dir and Transport are required")
	}
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	o.Budget = cmp.Or(o.Budget, 128<<20)
	o.SegmentSize = cmp.Or(o.SegmentSize, max(o.Budget/8, 16<<10))
	h := &Host{
		o:        o,
		groups:   map[ID]*Group{},
		edits:    map[ID]*edit{},
		early:    map[ID]earlyVote{},
		ended:    map[storage.GroupID]storage.LSN{},
		fetches:  make(semaphore, 4),
		saves:    make(semaphore, 4),
		trimming: make(semaphore, 1),
	}
	h.peers.transport, h.checksum.shares = o.Transport, map[ID]uint32{}
	h.workers.wake.L = &h.workers.mu
	h.stalled.added, h.changes.added = make(chan struct{}, 1), make(chan struct{}, 1)
	h.ctx, h.cancel = context.WithCancel(context.Background())
	h.archive.fs, h.archive.dir = o.FS, filepath.Join(o.Dir, "archive")
	err := h.archive.load()
	if err != nil {
		h.cancel()
		return nil, fmt.Errorf("%w; it is safe to delete %s", err, h.archive.dir)
	}
	h.wal, err = wal.Open(wal.Options{
		FS:          o.FS,
		Dir:         filepath.Join(o.Dir, "log"),
		SegmentSize: o.SegmentSize,
		KeepFree:    o.KeepFree,
		Log:         o.Log,
		Messages:    func([]byte) int { return 1 },
		OnCommit:    h.onSync,
		OnSpace:     h.logFull.Store,
		OnFail:      h.onFail,
	})
	if err != nil {
		h.cancel()
		return nil, err
	}
	if err := h.replay(); err != nil {
		h.cancel()
		return nil, errors.Join(fmt.Errorf("read the cluster's log in %s: %w", o.Dir, err), h.wal.Close())
	}
	for _, loop := range []func(){h.tickLoop, h.trimLoop, h.growLoop, h.notifyLoop} {
		h.loops.Go(loop)
	}
	return h, nil
}

// WAL returns the shared log, so that a backup can read it.
func (h *Host) WAL() *wal.Log { return h.wal }

func (h *Host) replay() error {
	p := newReplay()
	if err := h.wal.ReplaySummaries(p.record, p.lost, p.note); err != nil {
		return err
	}
	marker := filepath.Join(h.o.Dir, RestoredFile)
	_, err := h.o.FS.Stat(marker)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	restored := err == nil
	h.found.Synced = h.Synced()
	written := h.restore(p, restored)
	h.found.Blank = restored || len(h.groups) == 0
	if err := h.wal.Commit(); err != nil || !restored || !written {
		return err
	}
	return errors.Join(h.o.FS.Remove(marker), h.o.FS.SyncDir(h.o.Dir))
}

// restore registers the replicas that the replay of the log has rebuilt. If the log was damaged, it
// writes a record for each replica that is lost, because the damage may no longer be visible at the
// next start. It reports whether the log had space for all these records.
func (h *Host) restore(p *replay, fromBackup bool) (written bool) {
	h.number, written = p.number, true
	h.stamp.Store(p.stamp)
	for id, r := range p.newest {
		if r.restartPoint.flags&replicaRemoved == 0 {
			h.checksum.set(id, share(id, r.self))
			h.wal.SetLast(r.number, uint64(r.count))
		}
	}
	// Handle the meta group first. If the checksum over the set of replicas does not match, the
	// meta group's replica must be recorded as lost before any other record is written, because a
	// new record would hide the mismatch.
	for _, id := range slices.Sorted(maps.Keys(h.checksum.shares)) {
		r := p.newest[id]
		s, cause := r.restore()
		if fromBackup {
			cause, s.flags = causeBackup, s.flags&^replicaDiverged|replicaRestored
		} else if id.IsMeta() && (p.blind || p.checksum != h.checksum.sum) {
			cause = cmp.Or(cause, "the log may have lost all records of another replica")
		}
		g := h.newGroup(id, r.self, r.number, s)
		g.drive(func() {
			g.restartLSN = r.restartLSN
			if cause != "" {
				g.loseDurably(cause)
			} else if p.damaged {
				g.saveRestartPoint()
			}
			written = written && !g.restartPointDue
		})
		h.mu.Lock()
		h.groups[id] = g
		h.mu.Unlock()
	}
	return written
}

// onFail is called when a write or sync of the log has failed. It halts all replicas, so that other
// nodes take over.
func (h *Host) onFail(err error) {
	h.cancel()
	for _, g := range h.all() {
		g.drive(g.halt)
	}
	if h.o.OnFail != nil {
		h.o.OnFail(err)
	}
}

// Close stops all replicas and closes the log. No state machine is called after Close has returned.
func (h *Host) Close() error {
	h.mu.Lock()
	again, edits := h.closing, slices.Collect(maps.Values(h.edits))
	h.closing = true
	h.mu.Unlock()
	if again {
		return nil
	}
	h.cancel()
	for _, e := range edits {
		<-e.done
	}
	groups := h.all()
	for _, g := range groups {
		g.drive(func() {
			if g.store.hard.commit > g.durableCommit {
				g.saveRestartPoint()
			}
			g.halt()
		})
	}
	for _, g := range groups {
		g.stop()
	}
	h.loops.Wait()
	h.trimming.acquire(context.Background()) // taking this lock waits for a running call of Erase
	defer h.trimming.release()
	h.workers.close()
	return h.wal.Close()
}

// Group returns this node's replica of a group, or nil.
func (h *Host) Group(id ID) *Group {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.groups[id]
}

func (h *Host) all() []*Group {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return slices.AppendSeq(make([]*Group, 0, len(h.groups)), maps.Values(h.groups))
}

// Replicas lists this node's replicas, sorted by group. Damage can destroy every record of a
// replica, so that it is missing from the list; its id must then never be reused. The caller can
// detect that case, because the meta group's replica is then lost or missing as well.
func (h *Host) Replicas() []Known {
	var known []Known
	for _, g := range h.all() {
		known = append(known, Known{g.id, g.self, g.Status().Lost})
	}
	slices.SortFunc(known, func(a, b Known) int { return cmp.Compare(a.Group, b.Group) })
	return known
}

// Health describes the host's disk.
func (h *Host) Health() Health {
	c := h.peers.own.Load()
	return Health{
		Full:         c&nodeFull != 0,
		Slow:         c&nodeSlow != 0,
		LogBytes:     h.wal.Size(),
		ArchiveBytes: h.archive.size.Load(),
		Syncs:        h.wal.Stats().Syncs,
	}
}

// flush sends the Raft messages that the groups have queued, and starts a sync of the records that
// they have appended.
func (h *Host) flush() {
	h.peers.flush() // send first: a follower's round trip and sync take longer than the leader's own sync
	if h.appended.Swap(false) {
		h.wal.Kick()
	}
}

func (h *Host) notifyLoop() {
	for h.changes.await(h.ctx) {
		for _, g := range h.changes.take(nil) {
			if h.o.OnChange != nil {
				h.o.OnChange(g.id)
			}
		}
	}
}
