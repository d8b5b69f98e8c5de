package jetstream

import (
	"cmp"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// reclaimer makes room for a message that would be refused because of a server limit, an account
// limit or a full disk. It evicts messages that exports can do without. First it evicts messages
// that the hub already has, and that remain only because of an export's keep setting. Then it evicts the unsent
// messages by which streams exceed their limits, and makes imports give up messages. Last it evicts unsent messages from those capture streams (see
// Placer) whose export has drop_oldest. The publisher waits meanwhile.
type reclaimer struct {
	*maintenance
	admin    *admin
	pressure callbacks   // callbacks that run when room is short; see Engine.OnPressure
	overrun  atomic.Bool // a goroutine of Overrun has yet to begin
	freeing  atomic.Bool // the goroutine of freeKept runs

	mu commitLock // lets only one publisher at a time reclaim space; guards the fields below
	// credit is the number of bytes that may be published before free disk space is checked again.
	// While the disk is full, the credit applies only to the stream that the next field, spared,
	// points to.
	credit int
	spared *replica.Replica
	// failed holds, for each stream, when an attempt to make room for it last failed. No new
	// attempt is made for the duration [space.Retry].
	failed map[storage.GroupID]time.Time

	// Only the housekeeper uses these fields.
	compactAt time.Time                  // when compactWhileFull may try again
	examined  map[storage.GroupID]uint64 // the last sequences of the empty streams that it has looked at
}

var _ service.Reclaimer = (*reclaimer)(nil)

func newReclaimer(m *maintenance, a *admin) *reclaimer {
	return &reclaimer{maintenance: m, admin: a, failed: map[storage.GroupID]time.Time{}, examined: map[storage.GroupID]uint64{}}
}

// OnPressure calls fn before a message is refused or evicted for lack of room, until cancel is called. fn
// should tell the streams which of their messages the hubs have stored, so that these can be
// evicted. It may wait for the log.
func (e *Engine) OnPressure(fn func()) (cancel func()) { return e.reclaimer.pressure.add(fn) }

// hasVictims reports whether any stream may have messages that can be evicted.
func (rc *reclaimer) hasVictims() bool {
	return rc.admin.planner.Load() != nil || rc.admin.wantedHolds.Load() != nil || rc.hasImports.Load()
}

// victimKind says what an eviction from a stream removes. The kinds are in the order of eviction.
type victimKind int

const (
	spareReadings victimKind = iota // reduced readings, which are many and serve no restored hub
	spareResults                    // delivered results that a rule keeps by default
	delivered                       // other messages that the hub already has
	excess                          // unsent messages beyond the limits of their stream
	hiddenImport
	importedStream
	importedBucket
	unsent
)

func (k victimKind) isImport() bool { return k > excess && k < unsent }

// spareKind returns the kind of the messages that s has only for a keep duration.
func spareKind(s *Stream) victimKind {
	configured := func(h command.Hold) bool {
		return h.Rules.Keep() > 0 && h.Rules&command.HoldYields == 0 && !strings.HasSuffix(h.To, exportdata.RawSuffix)
	}
	switch {
	case slices.ContainsFunc(s.Holds(), configured):
		return delivered
	case s.replica.Config().IsDerived():
		return spareResults
	}
	return spareReadings
}

// victim is a stream from which messages can be evicted to make room.
type victim struct {
	*Stream
	expiry *service.Expiry
	kind   victimKind
	order  int64 // within a kind, the oldest messages and the largest import go first
}

// victims returns the streams that can make room for a message of the stream to, and for which
// selected reports true. They are sorted in the order in which to evict from them. to is nil if
// the room is for a new stream or consumer.
func (rc *reclaimer) victims(to *replica.Replica, selected func(*replica.Replica) bool) (list []victim) {
	// No unsent message is evicted for a mirror or a source, because its origin may still have what does
	// not fit. An import gives way only if that origin has the edge's own messages, or removes what is copied.
	onlyCopies := to != nil && to.Config().IsCopy() && len(to.Config().Subjects) == 0
	own := !onlyCopies || rc.consumes(to) || rc.hasOriginals(to.ID.Account, to.Config(), map[string]bool{})
	for _, s := range rc.streams.all() {
		svc := s.serving()
		if svc == nil || s.Replicated() || !selected(s.replica) {
			continue
		}
		if v, ok := asVictim(s); ok {
			list = append(list, v)
		} else if !own {
			continue
		} else if mayGiveUp(s) && s.State().Msgs > 0 {
			list = append(list, rc.importVictim(s))
		} else if oldest, ok := svc.Expiry.Evictable(command.Evict{Unsent: true}); ok && !onlyCopies {
			list = append(list, victim{s, svc.Expiry, unsent, oldest})
		}
	}
	slices.SortFunc(list, compareVictims)
	return list
}

// asVictim returns s as a victim if this node leads it, and it has messages that stay only while there is room.
func asVictim(s *Stream) (v victim, ok bool) {
	svc := s.serving()
	if svc == nil {
		return v, false
	}
	if oldest, ok := svc.Expiry.Evictable(command.Evict{}); ok {
		return victim{s, svc.Expiry, spareKind(s), oldest}, true
	}
	oldest, ok := svc.Expiry.Evictable(command.Evict{Excess: true})
	return victim{s, svc.Expiry, excess, oldest}, ok
}

// consumes reports whether r copies a work queue or an interest stream, and so becomes the only holder of its messages.
func (rc *reclaimer) consumes(r *replica.Replica) bool {
	if s := rc.streams.get(r.ID); s != nil {
		if svc := s.serving(); svc != nil {
			return svc.Copier.Consumes()
		}
	}
	return false
}

// hasOriginals reports whether messages that clients of this server have published can reach the
// stream cfg. seen has the streams that were examined already.
func (rc *reclaimer) hasOriginals(account string, cfg *api.StreamConfig, seen map[string]bool) bool {
	if cfg == nil || seen[cfg.Name] {
		return false
	}
	seen[cfg.Name] = true
	return len(cfg.Subjects) > 0 || slices.ContainsFunc(cfg.Origins(), func(src *api.StreamSource) bool {
		if src.External != nil { // another domain, or else another account
			return !strings.HasPrefix(src.External.APIPrefix, "$JS.")
		}
		return rc.hasOriginals(account, rc.streams.configOf(account)(src.Name), seen)
	})
}

func compareVictims(a, b victim) int {
	return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.order, b.order))
}

// evict removes about the given number of bytes, and reports whether it has removed anything.
func (v *victim) evict(bytes uint64) (removed bool) {
	if v.kind.isImport() && (v.expiry == nil || v.Import().BeginGivingUp() != nil) {
		return false
	}
	for before := v.State().Bytes; ; removed = true {
		freed := before - min(before, v.State().Bytes)
		if freed >= bytes {
			return removed
		}
		if n, err := v.expiry.Evict(command.Evict{Bytes: bytes - freed, Excess: v.kind == excess, Unsent: v.kind == unsent}); n == 0 || err != nil {
			return removed
		}
	}
}

// An eviction frees more than is needed, so that not every publish has to wait for one. The extra
// amount is 1/aheadPart of the stream's size, but at most maxAhead bytes.
const (
	aheadPart = 32
	maxAhead  = 1 << 20
)

// Quota implements [service.Reclaimer].
func (rc *reclaimer) Quota(to *replica.Replica, account string, n int, fits func(freed int64) bool) bool {
	rc.trimming.Wake() // only the trimmer evicts from replicated streams
	return rc.hasVictims() && rc.evictUntil(to, account, n, unsent, fits)
}

// Overrun implements [service.Reclaimer].
func (rc *reclaimer) Overrun(r *replica.Replica) {
	if !rc.hasImports.Load() {
		return
	}
	acc := rc.accounts.Get(r.ID.Account)
	inServer := func(freed int64) bool {
		limit, used := rc.accounts.Quota.Bounds(false)
		return limit <= 0 || used-freed <= limit
	}
	inAccount := func(freed int64) bool { return acc.RoomAfter(false, 1, -freed) }
	if inServer(0) && inAccount(0) || rc.overrun.Swap(true) {
		return
	}
	rc.life.Go(func() {
		rc.mu.Lock() // wait for the eviction under way, so that few goroutines queue
		rc.overrun.Store(false)
		rc.mu.Unlock()
		rc.evictUntil(r, "", 0, importedBucket, inServer)
		rc.evictUntil(r, r.ID.Account, 0, importedBucket, inAccount)
	})
}

// evictUntil is like Quota, and evicts from no kind after last.
func (rc *reclaimer) evictUntil(to *replica.Replica, account string, n int, last victimKind, fits func(freed int64) bool) bool {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if !fits(0) {
		rc.pressure.call()
	}
	for retried := false; !fits(0); {
		list := rc.victims(to, func(r *replica.Replica) bool {
			return r.CountsAsMemory == to.CountsAsMemory && (account == "" || r.ID.Account == account)
		})
		list = slices.DeleteFunc(list, func(v victim) bool { return v.kind > last })
		var most int64
		for i := range list {
			most += int64(list[i].State().Bytes)
		}
		if len(list) == 0 || !fits(most) { // evict nothing if even evicting everything would not suffice
			return fits(0)
		}
		v := &list[0]
		evicted := v.evict(uint64(n) + min(v.State().Bytes/aheadPart, maxAhead) + 1)
		if !evicted && retried {
			return fits(0)
		}
		retried = !evicted // the trimmer may just have taken those messages, or a rebuild have replaced the import
	}
	return true
}

const (
	// diskStep is the number of bytes published between two checks of a nearly full disk.
	diskStep = 512 << 10
	// diskLow is the free disk space, in bytes, below which the streams' files must stop growing.
	// The remaining space is left for the log.
	diskLow = 10 << 20
	// reusable is how many bytes of messages must fit into the free pages of a stream's file, so
	// that checkpoints do not grow the file.
	reusable = 4 << 20
)

// Disk implements [service.Reclaimer]. A stream's file does not shrink when messages are removed,
// but their pages are reused. So evicting a stream's own messages stops its file from growing.
// Evicting from another stream frees disk space only if all its exported messages are evicted and
// its file is then compacted.
func (rc *reclaimer) Disk(r *replica.Replica, n int) bool {
	if !rc.hasVictims() && (r.Replicated || !rc.space.Full.Load()) {
		return !rc.space.Full.Load()
	}
	rc.mu.Lock()
	defer rc.mu.Unlock()
	passes := func() bool { return !rc.space.Full.Load() || rc.spared == r }
	rc.credit -= n
	if rc.credit > 0 && passes() {
		return true
	}
	if !passes() && time.Since(rc.failed[r.Group]) < space.Retry {
		return false
	}
	rc.credit, rc.spared = diskStep, nil
	rc.pressure.call()
	err := rc.relieve(r, n)
	if err == nil && !passes() {
		err = rc.reuse(r, n)
	}
	if err != nil && !space.IsFull(err) && !rc.life.Closing() {
		rc.log.Error("room for new messages cannot be made", "stream", r.ID.String(), "err", rc.fatal(err))
	}
	if passes() {
		return true
	}
	rc.noteFailure(r)
	return false
}

// Copies implements [service.Reclaimer].
func (rc *reclaimer) Copies(r *replica.Replica, n int) {
	if !rc.hasVictims() {
		return
	}
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if !rc.space.Full.Load() || time.Since(rc.failed[r.Group]) < space.Retry {
		return
	}
	rc.pressure.call()
	if err := rc.relieve(r, n); err != nil && !space.IsFull(err) && !rc.life.Closing() {
		rc.log.Error("room for new messages cannot be made", "stream", r.ID.String(), "err", rc.fatal(err))
	}
	if rc.space.Full.Load() {
		rc.noteFailure(r)
	}
}

// withRoom calls create, which adds a stream, a consumer or a small file. If the disk has no room for
// that, copies give way and it calls create again. It does not take mu, because its caller may hold an
// export's lock, for which a publisher waits under mu.
func (rc *reclaimer) withRoom(create func() error) error {
	if !rc.hasVictims() {
		return create()
	}
	relieve := func() {
		if err := rc.relieve(nil, 0); err != nil && !space.IsFull(err) && !rc.life.Closing() {
			rc.log.Error("copies cannot give up their room", "err", rc.fatal(err))
		}
	}
	if rc.space.LogFull.Load() { // create must not use up the log's reserve, which an eviction needs too
		relieve()
	}
	err := create()
	if !errors.Is(err, api.ErrInsufficientResources) && !space.IsFull(err) {
		return err
	}
	relieve()
	return create()
}

// noteFailure postpones the next attempt to make room for r. The caller holds mu.
func (rc *reclaimer) noteFailure(r *replica.Replica) {
	maps.DeleteFunc(rc.failed, func(_ storage.GroupID, at time.Time) bool { return time.Since(at) >= space.Retry })
	rc.failed[r.Group] = time.Now()
}

// relieve makes room on the disk for the next messages of the stream r, which may be nil.
func (rc *reclaimer) relieve(r *replica.Replica, n int) error {
	onDisk := func(o *replica.Replica) bool {
		return !o.Memory && !o.Repairing() && (o.Config().Import == nil || rc.fileSize(o)+o.Store.TableBytes() >= minDiskGain)
	}
	if len(rc.victims(r, onDisk)) == 0 {
		return nil
	}
	if rc.space.Full.Load() {
		rc.compacting.interrupt()
	}
	if err := errors.Join(rc.order.Commit(), rc.checkpointAll()); err != nil && !space.IsFull(err) { // checkpointAll also trims the log
		return err
	}
	critical := rc.free() < diskLow/2
	list := rc.victims(r, onDisk)
	own := slices.IndexFunc(list, func(v victim) bool { return v.replica == r })
	enough, before := int64(diskLow/2), rc.free()
	for i := range list {
		v := &list[i]
		// If the stream that needs room has messages that the hub already has, evict those and
		// leave the other streams alone, unless their kind goes first or the disk is already full.
		reuses := own >= 0 && list[own].kind <= min(v.kind, delivered) && !rc.space.Full.Load()
		if v.kind == unsent || reuses || rc.free() >= diskLow+int64(n) && !space.NoAddresses(rc.space.Tight()) {
			break
		}
		if err := rc.shrink(v); err != nil {
			return err
		}
		if v.kind.isImport() { // whatever an import has freed must benefit this very message
			enough = 0
		}
	}
	if enough == 0 && rc.free() > before {
		rc.journal.WAL().Retry()
		if why := rc.space.Tight(); why != nil { // the room may suffice for MQTT
			rc.space.Low(why)
		}
	}
	if rc.space.Full.Load() && rc.space.Tight() == nil && rc.free() >= enough {
		rc.space.Found()
	}
	if own < 0 || rc.free() >= diskLow+int64(n) {
		return nil
	}
	return rc.recycle(&list[own], n, critical)
}

// free returns the disk space that is available to ordinary streams, in bytes.
func (rc *reclaimer) free() int64 {
	free, err := rc.space.Available()
	if err != nil {
		return math.MaxInt64
	}
	return free
}

// recycle evicts messages so that the stream's file has room for a message of n bytes, and for those
// that follow. critical says that the disk has kept filling despite earlier evictions.
func (rc *reclaimer) recycle(v *victim, n int, critical bool) error {
	w, saved, err := rc.save(v)
	if !saved { // without a checkpoint, evicting messages would free no page of the file
		return err
	}
	incoming, free := reusable+2*int64(n), w.Free
	if critical { // the disk may have no blocks for the unwritten end of the file
		incoming, free = 2*incoming, w.FreePages
	}
	excess, err := displaced(v.replica, incoming, free)
	if err != nil {
		return rc.repairer.contain(v.replica, err)
	}
	if bytes := v.State().Bytes; excess > 0 && bytes > maxAhead { // evicting from a smaller stream would free too little to help
		v.evict(min(uint64(excess)+maxAhead, bytes/4))
		if _, saved, err = rc.save(v); !saved {
			return err
		}
	}
	rc.spared = v.replica
	return nil
}

// shrink evicts all of a stream's messages that the hub has too, and compacts its file if the
// disk has space for the new file.
func (rc *reclaimer) shrink(v *victim) error {
	if v.kind.isImport() {
		rc.compacting.interrupt()
	}
	if v.kind.isImport() && !rc.space.CanProvide(space.MinBallast/2) { // without room for an empty file, giving up would free nothing
		return nil
	}
	v.evict(math.MaxUint64)
	w, saved, err := rc.save(v)
	if !saved && v.kind.isImport() && rc.space.Provide(space.MinBallast/2) { // as late as possible, or other checkpoints would take the room
		w, saved, err = rc.save(v)
	}
	if !saved || w.File-w.After < space.LowWater && !v.kind.isImport() {
		return err
	}
	_, err = rc.compactNow(v.replica, w)
	return err
}

// save checkpoints a stream and returns how much of its file is unused.
func (rc *reclaimer) save(v *victim) (w msgstore.Waste, saved bool, err error) {
	if err = v.replica.Checkpoint(); err == nil {
		w, err = v.replica.Waste()
	}
	return w, err == nil, rc.repairer.contain(v.replica, err)
}
