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

	"petiole/hub/internal/wait"
	"petiole/internal/jetstream/lifecycle"
)

const (
	historyFile = "history"
	maxRuns     = 256
	// positionDelay is how long a new position may stay unsaved. A new run is saved at once.
	positionDelay = 5 * time.Second
)

// run is one run of a node, from a start to the next, and a position of its log in that run.
type run struct {
	// Boot is the boot counter. It rises by a random amount, so two copies of a disk count differently.
	Boot   uint64
	Synced uint64
}

// runs is the content of the history file.
type runs struct {
	// Since is the first boot that the node answers for. It has given up the promises of earlier ones.
	Since uint64
	Own   []run          // ascending; each ends at its Synced
	Seen  map[string]run // of other nodes, by identity
}

// rollbackEvidence compares another node's memory of this one with the history. It returns the evidence of a
// rollback, or "".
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

// begin adds a run whose boot is above all own ones and above floor. With reset it forgets the others.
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

// history notices that a node has returned with less than it had synced, as from the snapshot of a
// virtual machine. Each node sends its run and position to the others, which save them. They return
// them in their next greeting, before any Raft message.
type history struct {
	n      *Node
	disk   files
	urgent lifecycle.Signal
	// changing is a semaphore for the file and for verdicts.
	changing chan struct{}
	written  []byte // under changing
	failed   bool   // under changing: a verdict is not durable, so the history must not go on

	mu   sync.Mutex
	runs runs
	// announced is the boot that other nodes may remember, or 0. The file has it.
	announced uint64
}

// openHistory begins a run. It comes before any replica starts.
func openHistory(n *Node, disk files) (*history, error) {
	h := &history{n: n, disk: disk, urgent: lifecycle.NewSignal(), changing: make(chan struct{}, 1)}
	found := n.host.Found()
	reset := found.Blank
	switch b, err := disk.read(historyFile); {
	case errors.Is(err, fs.ErrNotExist):
	case errors.Is(err, errDamaged), err == nil && json.Unmarshal(b, &h.runs) != nil:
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

// clockBoot puts a boot above those that a restored store has forgotten, if the clock is right.
// Otherwise the first node that remembers one causes a needless verdict.
func clockBoot() uint64 { return uint64(max(time.Now().UnixNano(), 0)) }

// markAllLost loses all replicas. The caller holds changing, or is alone.
func (h *history) markAllLost(evidence string) {
	h.n.log.Error("this node's store has gone back in time, as after the snapshot of a virtual machine, and counts as restored from a backup. "+
		"Its replicas are copied again; its unreplicated streams may lack messages", "evidence", evidence)
	err := h.n.host.MarkAllLost("the store has gone back in time: " + evidence)
	if h.failed = err != nil; h.failed && h.n.ctx.Err() == nil {
		h.n.log.Warn("cannot record that the replicas are lost; make room on the disk, and restart this node", "err", err)
	}
}

// seen returns what this node remembers of the others.
func (h *history) seen() map[string]run {
	h.mu.Lock()
	defer h.mu.Unlock()
	return maps.Clone(h.runs.Seen)
}

// check compares what a node that connects remembers of this one. The mesh waits for it, so only a
// verdict may wait for the disk.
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
	if evidence := find(); evidence != "" { // another verdict may have come first
		h.markRolledBack(fmt.Sprintf("node %s remembers %s", name, evidence), seen.Boot)
	}
}

// rolledBack is the verdict for evidence that Raft has found.
func (h *history) rolledBack(evidence string) {
	h.changing <- struct{}{}
	defer func() { <-h.changing }()
	h.markRolledBack(evidence, 0)
}

// markRolledBack treats the running node as restored, and begins a history above floor. The caller holds changing.
func (h *history) markRolledBack(evidence string, floor uint64) {
	h.mu.Lock()
	h.announced = 0 // the others keep their evidence until the verdict is durable
	h.mu.Unlock()
	h.n.member.forget()
	h.markAllLost(evidence)
	h.mu.Lock()
	h.runs.begin(max(floor, clockBoot()), h.n.host.Synced(), true)
	h.mu.Unlock()
	h.urgent.Wake()
}

// runReport is a node's run, as it sends it to the others.
type runReport struct {
	Identity string
	run
}

// announce sends this node's run to another while that is connected, whenever it has changed.
func (h *history) announce(ctx context.Context, to string) {
	var sent run
	for pause := retryPause; ; pause = min(2*pause, tick) {
		h.mu.Lock()
		now := run{h.announced, h.n.host.Synced()}
		h.mu.Unlock()
		if now.Boot != 0 && now != sent {
			if _, err := call[struct{}](ctx, h.n, to, historyService, runReport{h.n.dir.own().Identity, now}); err == nil {
				sent = now
			}
		}
		if !wait.Sleep(ctx, pause) {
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

// save writes the file if it has changed. A failure has ended the node, or the next call tries again.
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
	b, _ := json.Marshal(&h.runs) // strings and numbers
	h.mu.Unlock()
	if slices.Equal(b, h.written) || h.disk.write(historyFile, b) != nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.written, h.announced = b, boot
}
