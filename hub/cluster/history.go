package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/lifecycle"
	"petiole/storage/record"
)

const (
	historyFile = "history"
	maxRuns     = 256
	// positionDelay is how long this node may wait before it saves the log position that another
	// node has reported. A report that the other node has restarted is saved at once.
	positionDelay = 5 * time.Second
)

// run identifies one lifetime of a node's process, from one start to the next, and a log position
// that was synced during that lifetime.
type run struct {
	// Boot is the boot counter. It increases by a random amount, so that two copies of a disk get
	// different values.
	Boot   uint64
	Synced uint64
}

// runs is the content of the history file: this node's own starts, and the latest start and log
// position that it knows of each other node.
type runs struct {
	// Since is the oldest boot counter that this history covers. What other nodes remember of
	// earlier boots is ignored.
	Since uint64
	Own   []run          // each period from a start to a stop of this node, oldest first; Synced is the log position at its end
	Seen  map[string]run // the latest boot counter and log position that each other node has reported, by identity
}

// rollbackEvidence compares the boot counter and log position that another node remembers of this
// node with the local history. It describes the mismatch if that proves that this node's disk went
// back to an older state. Otherwise it returns "".
func (r *runs) rollbackEvidence(seen run) string {
	i, found := slices.BinarySearchFunc(r.Own, seen.Boot, func(own run, boot uint64) int { return cmp.Compare(own.Boot, boot) })
	switch {
	case seen.Boot < r.Since:
	case !found:
		return "a start that this store does not know"
	case seen.Synced > r.Own[i].Synced:
		return fmt.Sprintf("record %d of the log, which ended at %d", seen.Synced, r.Own[i].Synced)
	}
	return ""
}

// begin records a new start of this node. The new boot counter is above the argument floor and
// above all earlier counters. If reset is true, begin forgets the earlier starts.
func (r *runs) begin(floor, synced uint64, reset bool) {
	if len(r.Own) > 0 {
		floor = max(floor, r.current().Boot)
	}
	r.Own = append(r.Own, run{floor + 1 + rand.Uint64N(1<<20), synced})
	keep := maxRuns
	if reset {
		keep = 1
	}
	if reset || len(r.Own) > keep {
		r.Own = r.Own[len(r.Own)-keep:]
		r.Since = r.Own[0].Boot
	}
}

func (r *runs) current() *run { return &r.Own[len(r.Own)-1] }

// history detects that a node has restarted with less data than it had synced, for example from a
// snapshot of a virtual machine. Each node sends its boot counter and log position to the other
// nodes, which save them. They send them back when they next connect, before any Raft message.
type history struct {
	n      *Node
	disk   files
	urgent lifecycle.Signal
	// changing is a channel used as a lock. It is held while the history file is written and while
	// a disk rollback is handled.
	changing chan struct{}
	written  []byte // the file's content; guarded by changing
	failed   bool   // guarded by changing: a rollback could not be recorded, so the file must not be written again

	mu   sync.Mutex
	runs runs
	// announced is the boot counter that may be sent to other nodes, or 0 if none may. A counter is
	// set here only after it has been written to the history file.
	announced uint64
}

// openHistory reads the history file and records this start of the node. It must be called before
// any replica starts.
func openHistory(n *Node, disk files) (*history, error) {
	h := &history{n: n, disk: disk, urgent: lifecycle.NewSignal(), changing: make(chan struct{}, 1)}
	found := n.host.Found()
	reset := found.Blank
	switch b, err := disk.read(historyFile); {
	case errors.Is(err, fs.ErrNotExist):
	case errors.Is(err, record.ErrDamaged), err == nil && json.Unmarshal(b, &h.runs) != nil:
		n.log.Warn("the history of this node's starts is damaged, and begins again; check the disk", "file", historyFile)
		h.runs, reset = runs{}, true
	case err != nil:
		return nil, err
	}
	if h.runs.Seen == nil {
		h.runs.Seen = map[string]run{}
	}
	if len(h.runs.Own) > 0 {
		last := h.runs.current()
		if !reset && found.Synced < last.Synced {
			h.markAllLost(fmt.Sprintf("the log had record %d, and ends at %d", last.Synced, found.Synced))
			reset = true
		}
		last.Synced = found.Synced
	}
	h.runs.begin(clockBoot(), n.host.Synced(), reset)
	h.save()
	return h, nil
}

// clockBoot derives a boot counter from the clock. If the clock is right, the result is above all
// boot counters that a store has forgotten by being restored from a backup. If the clock is wrong,
// another node may remember a higher counter. This node then treats its disk as rolled back once
// more, needlessly.
func clockBoot() uint64 { return uint64(max(time.Now().UnixNano(), 0)) }

// markAllLost marks all replicas as lost. The caller holds the lock h.changing, unless no other
// goroutine runs yet.
func (h *history) markAllLost(evidence string) {
	h.n.log.Error("this node's store has gone back in time, as after the snapshot of a virtual machine, and counts as restored from a backup. "+
		"Its replicas are copied again; its unreplicated streams may lack messages", "evidence", evidence)
	err := h.n.host.MarkAllLost("the store has gone back in time: " + evidence)
	h.failed = err != nil
	if h.failed && h.n.ctx.Err() == nil {
		h.n.log.Warn("cannot record that the replicas are lost; make room on the disk, and restart this node", "err", err)
	}
}

// seen returns the latest boot counter and log position of each other node.
func (h *history) seen() map[string]run {
	h.mu.Lock()
	defer h.mu.Unlock()
	return maps.Clone(h.runs.Seen)
}

// check detects whether this node's disk has gone back to an older state. It compares the local
// history with the boot counter and log position that a connecting node remembers of this node. The
// new connection waits for the result, so the disk is accessed only if a rollback is found.
func (h *history) check(name string, seen run) {
	find := func() string {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.runs.current().Synced = h.n.host.Synced()
		return h.runs.rollbackEvidence(seen)
	}
	if find() == "" {
		return
	}
	h.changing <- struct{}{}
	defer func() { <-h.changing }()
	if evidence := find(); evidence != "" { // another call may have handled the rollback meanwhile
		h.markRolledBack(fmt.Sprintf("node %s remembers %s", name, evidence), seen.Boot)
	}
}

// rolledBack handles the case that Raft has found this node's disk to have gone back to an older
// state.
func (h *history) rolledBack(evidence string) {
	h.changing <- struct{}{}
	defer func() { <-h.changing }()
	h.markRolledBack(evidence, 0)
}

// markRolledBack treats the running node as restored from a backup, and starts a new history whose
// boot counter is above the argument floor. The caller holds the lock h.changing.
func (h *history) markRolledBack(evidence string, floor uint64) {
	h.mu.Lock()
	h.announced = 0 // announce no boot counter until the rollback is on disk, so that other nodes keep the old one that proves it
	h.mu.Unlock()
	h.n.member.markOutdated()
	h.markAllLost(evidence)
	h.mu.Lock()
	h.runs.begin(max(floor, clockBoot()), h.n.host.Synced(), true)
	h.mu.Unlock()
	h.urgent.Wake()
}

// runReport is the message in which a node sends its boot counter and log position to the other
// nodes.
type runReport struct {
	Identity string
	run
}

// announce sends this node's boot counter and log position to another node whenever they have
// changed, until ctx ends.
func (h *history) announce(ctx context.Context, to string) {
	var sent run
	var backoff retry.Backoff
	for {
		h.mu.Lock()
		now := run{h.announced, h.n.host.Synced()}
		h.mu.Unlock()
		if now.Boot != 0 && now != sent {
			if _, err := call[struct{}](ctx, h.n, to, historyService, runReport{h.n.dir.own().Identity, now}); err == nil {
				sent = now
			}
		}
		if !retry.Sleep(ctx, backoff.Next(retryPause, tick)) {
			return
		}
	}
}

func (h *history) serveRunReport(_ context.Context, _ string, s runReport) (struct{}, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.runs.Seen[s.Identity].Boot != s.Boot {
		h.urgent.Wake()
	}
	h.runs.Seen[s.Identity] = s.run
	return struct{}{}, nil
}

func (h *history) autosave(ctx context.Context) {
	for ticks := time.Tick(positionDelay); ; h.save() {
		select {
		case <-h.urgent:
		case <-ticks:
		case <-ctx.Done():
			return
		}
	}
}

// save writes the history file if its content has changed. After a write error either the node
// stops, or the next call of save tries again.
func (h *history) save() {
	h.changing <- struct{}{}
	defer func() { <-h.changing }()
	if h.failed {
		return
	}
	h.mu.Lock()
	for _, identity := range h.n.State().Removed {
		delete(h.runs.Seen, identity)
	}
	own := h.runs.current()
	own.Synced = h.n.host.Synced()
	boot := own.Boot
	b, _ := json.Marshal(&h.runs) // cannot fail: only strings and numbers
	h.mu.Unlock()
	if slices.Equal(b, h.written) || h.disk.write(historyFile, b) != nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.written, h.announced = b, boot
}
