package jetstream

import (
	"cmp"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// reclaimer makes room for a message that a limit of the server or the account, or a full disk,
// would refuse. It evicts what exports can spare: first the copies that a keep holds, then the
// unsent messages of capture streams with drop_oldest. The publisher waits meanwhile.
type reclaimer struct {
	*maintenance
	admin    *admin
	pressure callbacks // see Engine.OnPressure

	mu commitLock // one publisher reclaims, and the others profit; guards what follows
	// credit is how many bytes may be published before the next look at the disk. On a full disk
	// only the stream spared may use it.
	credit int
	spared *replica.Replica
	// failed says when no room was found for a stream. The next attempt waits for [space.Retry].
	failed map[storage.GroupID]time.Time
}

var _ service.Reclaimer = (*reclaimer)(nil)

func newReclaimer(m *maintenance, a *admin) *reclaimer {
	return &reclaimer{maintenance: m, admin: a, failed: map[storage.GroupID]time.Time{}}
}

// OnPressure calls fn before a message is refused for lack of room, until cancel is called. fn
// tells the streams what hubs have, and may wait for the log.
func (e *Engine) OnPressure(fn func()) (cancel func()) { return e.reclaimer.pressure.add(fn) }

// exporting reports whether any stream may have messages to spare.
func (rc *reclaimer) exporting() bool {
	return rc.admin.planner.Load() != nil || rc.admin.wantedHolds.Load() != nil
}

// victim is a stream that can spare messages.
type victim struct {
	*Stream
	expiry *service.Expiry
	unsent bool  // it has no copies, only unsent messages
	oldest int64 // the time of its first message
}

// victims returns the selected streams that can spare messages, in the order in which they do.
func (rc *reclaimer) victims(selected func(*replica.Replica) bool) (list []victim) {
	for _, s := range rc.streams.all() {
		svc := s.serving()
		if svc == nil || s.Replicated() || !selected(s.replica) {
			continue
		}
		for _, unsent := range []bool{false, true} {
			if oldest, ok := svc.Expiry.Spare(unsent); ok {
				list = append(list, victim{s, svc.Expiry, unsent, oldest})
				break
			}
		}
	}
	slices.SortFunc(list, func(a, b victim) int {
		switch {
		case a.unsent == b.unsent:
			return cmp.Compare(a.oldest, b.oldest)
		case a.unsent:
			return 1
		}
		return -1
	})
	return list
}

// evict removes about that many bytes, and reports whether it has removed anything.
func (v *victim) evict(bytes uint64) (removed bool) {
	for before := v.State().Bytes; ; removed = true {
		freed := before - min(before, v.State().Bytes)
		if freed >= bytes {
			return removed
		}
		if n, err := v.expiry.Evict(command.Evict{Bytes: bytes - freed, Unsent: v.unsent}); n == 0 || err != nil {
			return removed
		}
	}
}

// An eviction takes this part of its stream beyond the need, up to maxAhead bytes, so that not
// every publish waits for one.
const (
	aheadPart = 32
	maxAhead  = 1 << 20
)

// Quota implements [service.Reclaimer].
func (rc *reclaimer) Quota(account string, memory bool, n int, fits func(freed int64) bool) bool {
	if !rc.exporting() {
		return false
	}
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if !fits(0) {
		rc.pressure.call()
	}
	for !fits(0) {
		list := rc.victims(func(r *replica.Replica) bool {
			return r.CountsAsMemory == memory && (account == "" || r.ID.Account == account)
		})
		var most int64
		for i := range list {
			most += int64(list[i].State().Bytes)
		}
		if len(list) == 0 || !fits(most) { // nothing is to go in vain
			return fits(0)
		}
		if v := &list[0]; !v.evict(uint64(n) + min(v.State().Bytes/aheadPart, maxAhead) + 1) {
			return false
		}
	}
	return true
}

const (
	// diskStep is how many bytes are published between two looks at a disk that is short of room.
	diskStep = 512 << 10
	// diskLow is the free room below which files must stop growing. What is left serves the log.
	diskLow = 10 << 20
	// reusable is how many bytes of free pages a file needs so that checkpoints do not grow it.
	reusable = 4 << 20
)

// Disk implements [service.Reclaimer]. A file does not shrink when messages are removed, but it
// reuses their pages. So a stream evicts its own messages to stop growing. Another stream's copies
// help only if all go and its file is rewritten.
func (rc *reclaimer) Disk(r *replica.Replica, n int) bool {
	if !rc.exporting() {
		return !rc.space.Full.Load()
	}
	rc.mu.Lock()
	defer rc.mu.Unlock()
	passes := func() bool { return !rc.space.Full.Load() || rc.spared == r }
	if rc.credit -= n; rc.credit > 0 && passes() {
		return true
	}
	if !passes() && time.Since(rc.failed[r.Group]) < space.Retry {
		return false
	}
	rc.credit, rc.spared = diskStep, nil
	rc.pressure.call()
	if err := rc.relieve(r, n); err != nil && !space.IsFull(err) && !rc.life.Closing() {
		rc.log.Error("room for new messages cannot be made", "stream", r.ID.String(), "err", rc.fatal(err))
	}
	if passes() {
		return true
	}
	maps.DeleteFunc(rc.failed, func(_ storage.GroupID, at time.Time) bool { return time.Since(at) >= space.Retry })
	rc.failed[r.Group] = time.Now()
	return false
}

// relieve makes room on the disk for the next messages of a stream.
func (rc *reclaimer) relieve(r *replica.Replica, n int) error {
	onDisk := func(o *replica.Replica) bool { return !o.Memory && !o.Repairing() }
	if len(rc.victims(onDisk)) == 0 {
		return nil
	}
	if err := errors.Join(rc.order.Commit(), rc.checkpointAll()); err != nil { // which trims the log
		return err
	}
	want := int64(reusable) + 2*int64(n)
	if rc.free() < diskLow/2 { // the free pages have not sufficed
		want *= 2
	}
	list := rc.victims(onDisk)
	own := slices.IndexFunc(list, func(v victim) bool { return v.replica == r })
	for i := range list {
		v := &list[i]
		// The stream's own copies come before those of others, unless the disk is full.
		reuses := own >= 0 && !list[own].unsent && !rc.space.Full.Load()
		if v.unsent || reuses || rc.free() >= diskLow+int64(n) {
			break
		}
		if err := rc.shrink(v); err != nil {
			return err
		}
	}
	if rc.space.Full.Load() && rc.space.Tight() == nil && rc.free() >= diskLow/2 {
		rc.space.Found()
	}
	if own < 0 || rc.free() >= diskLow+int64(n) {
		return nil
	}
	return rc.recycle(&list[own], want)
}

// free returns the room on the disk.
func (rc *reclaimer) free() int64 {
	free, err := rc.space.Free()
	if err != nil {
		return math.MaxInt64
	}
	return free
}

// recycle evicts until the stream's file has that many bytes of free pages.
func (rc *reclaimer) recycle(v *victim, want int64) error {
	w, saved, err := rc.save(v)
	if !saved { // an eviction would free no page
		return err
	}
	if bytes := v.State().Bytes; w.Free < want && bytes > maxAhead { // a smaller stream frees too little
		v.evict(min(uint64(want-w.Free)+maxAhead, bytes/4))
		if _, saved, err = rc.save(v); !saved {
			return err
		}
	}
	rc.spared = v.replica
	return nil
}

// shrink evicts all copies of a stream and rewrites its file, if the rest fits beside that.
func (rc *reclaimer) shrink(v *victim) error {
	v.evict(math.MaxUint64)
	w, saved, err := rc.save(v)
	if !saved || w.File-w.After < space.LowWater || w.After+w.After/4 > rc.free() {
		return err
	}
	err = v.replica.File().With(func(b filestore.Backing) error {
		m, ok := b.(filestore.Maintainable)
		if !ok {
			return nil
		}
		// The room that a compaction usually leaves to others is what this one is for.
		_, err := m.Compact(rc.life.Context(), msgstore.CompactOptions{BytesPerSecond: -1, Free: func(string) (int64, error) { return math.MaxInt64, nil }})
		return err
	})
	if errors.Is(err, msgstore.ErrPostponed) {
		return nil
	}
	return rc.repairer.contain(v.replica, err)
}

// save checkpoints a stream and describes its file.
func (rc *reclaimer) save(v *victim) (w msgstore.Waste, saved bool, err error) {
	if err = v.replica.Checkpoint(); err == nil {
		err = v.replica.File().With(func(b filestore.Backing) (err error) {
			if m, ok := b.(filestore.Maintainable); ok {
				w, err = m.Waste()
			}
			return err
		})
	}
	return w, err == nil, rc.repairer.contain(v.replica, err)
}
