package jetstream

import (
	"math"
	"slices"
	"sync"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/space"
	"petiole/internal/subject"
	"petiole/storage"
)

// An import is only a copy, so the edge's own messages come first. An import leaves a reserve of each
// limit free, and gives up its messages before an original is refused or an unsent one is evicted.
// See "Room" in sync/feed/README.md.

const (
	// An import leaves 1/reservePart of each limit free. A rebuild leaves half as much, because the
	// room of the stream that it replaces will soon be free.
	reservePart = 5
	// maxDiskReserve bounds the reserve on a large disk.
	maxDiskReserve = 1 << 30
	// minDiskGain is the size below which an import's file is not worth giving up on a full disk.
	minDiskGain = 1 << 20
)

// ImportRoom implements [service.Reclaimer].
func (rc *reclaimer) ImportRoom(r *replica.Replica, want int64) (room int64, limit string) {
	if room, limit = rc.roomWith(r, want, kept{}); room < want && limit != service.OwnLimit {
		if k := rc.kept(r.ID.Account); k.all > 0 {
			return rc.roomWith(r, want, k)
		}
	}
	return room, limit
}

// kept is the size of the messages that stay only for an export's keep: all, and those in one account.
type kept struct{ all, own int64 }

func (rc *reclaimer) kept(account string) (k kept) {
	for _, s := range rc.streams.all() {
		if svc := s.serving(); svc != nil && !s.replica.Memory {
			n := svc.Expiry.SpareBytes()
			if k.all += n; s.Account() == account {
				k.own += n
			}
		}
	}
	return k
}

// roomWith is like ImportRoom, and counts k as free.
func (rc *reclaimer) roomWith(r *replica.Replica, want int64, k kept) (room int64, limit string) {
	old := rc.replaced(r)
	part := int64(reservePart)
	if old != nil {
		part *= 2
	}
	room = math.MaxInt64
	within := func(name string, left int64) {
		if left < room {
			room, limit = left, name
		}
	}
	if most := rc.feeds.MaxBytes(r.Config().Name); most > 0 {
		if old != nil && old.replica.Config().GaveUp() { // it may stay for long, so the two share the limit
			most -= int64(old.State().Bytes)
		}
		within(service.OwnLimit, most-int64(r.Store.State().Bytes))
	}
	if most, used := rc.accounts.Quota.Bounds(false); most > 0 {
		within("max_file", most-most/part-used+k.all)
	}
	acc := rc.accounts.Get(r.ID.Account)
	if l := acc.Limits(); l == nil || l.For(1).MaxStore < 0 {
		within("the account's limit", 0)
	} else if most := l.For(1).MaxStore; most > 0 {
		within("the account's limit", most-most/part-acc.Used()[0].Store+k.own)
	}
	if most := rc.o.capacity; most > 0 {
		within("the address space", most-most/part-rc.space.FileBytes.Load()-rc.checkpointer.TableBytes())
	}
	within(diskLimit, rc.diskRoom(r, want, part, k.all))
	return room, limit
}

const diskLimit = "the disk"

// diskRoom returns how many bytes the disk has for the import r. It counts the free pages of r's
// file only if the result would otherwise be less than want.
func (rc *reclaimer) diskRoom(r *replica.Replica, want, part, kept int64) int64 {
	free := rc.free()
	if free == math.MaxInt64 {
		return free
	}
	_, used := rc.accounts.Quota.Bounds(false)
	unsaved := rc.checkpointer.TableBytes()
	room := free + kept - unsaved - unsaved/4 - min(max((free+used)/part, space.Margin), maxDiskReserve)
	if free+kept < space.Margin || kept == 0 && rc.space.Full.Load() { // even the log's growth would make room scarce
		return min(room, 0)
	}
	if room < want {
		w, _ := waste(r) // a file that cannot be measured counts as having no free pages
		room = max(room, 0) + max(w.Free-unsaved-unsaved/4, 0)
	}
	return room
}

// replaced returns the import that the hidden import r is to replace, or nil.
func (rc *reclaimer) replaced(r *replica.Replica) *Stream {
	if !r.Hidden() {
		return nil
	}
	if old, ok := rc.streams.find(r.ID.Account, r.Config().Name); ok && old.replica.Config().Import != nil {
		return old
	}
	return nil
}

// GiveWay implements [service.Reclaimer].
func (rc *reclaimer) GiveWay(r *replica.Replica, msgs, whole uint64, next int64) error {
	old := rc.replaced(r)
	if old == nil || old.serving() == nil {
		return nil
	}
	had, has := old.State(), r.Store.State()
	if cfg := old.replica.Config(); cfg.GaveUp() && !cfg.ImportsKeys() && had.Last > has.Last { // r replaces old as soon as it has come as far
		msgs = min(msgs, had.Last-has.Last)
	}
	need := next
	if n := has.Msgs + had.Msgs; n > 0 {
		estimate := float64(msgs) * float64(has.Bytes+had.Bytes) / float64(n)
		need = max(need, int64(min(estimate, float64(whole)-float64(has.Bytes), 1<<62))) // the hub's messages may have become smaller
	}
	rc.mu.Lock()
	defer rc.mu.Unlock()
	room, limit := rc.ImportRoom(r, need)
	if limit == service.OwnLimit && !old.replica.Config().GaveUp() { // the room of old does not count against that limit
		return nil
	}
	if room >= next || need-room > int64(had.Bytes)+int64(had.Bytes/16) { // the margin allows for an estimate that is too high
		return nil
	}
	v := rc.importVictim(old)
	if limit != diskLimit {
		v.evict(uint64(need - room))
		return nil
	}
	if err := rc.shrink(&v); err != nil && !space.IsFull(err) {
		return rc.fatal(err)
	}
	return nil
}

// BoundImport makes the import s give up its oldest messages if it is larger than most bytes.
func (e *Engine) BoundImport(s *Stream, most uint64) {
	s.replica.Lock() // a record stores a key's new value before it removes the old one
	size := s.State().Bytes
	s.replica.Unlock()
	if size > most {
		v := e.reclaimer.importVictim(s)
		v.evict(size - most)
	}
}

// releaseFile makes an outdated import give up its file, on a disk that has no room even to begin its
// rebuild. It reports whether it has. A file that is too small to let the rebuild grow stays.
func (rc *reclaimer) releaseFile(old *Stream) bool {
	if rc.fileSize(old.replica) <= space.Margin {
		return false
	}
	v := rc.importVictim(old)
	err := rc.shrink(&v)
	if err != nil && !space.IsFull(err) && !rc.life.Closing() {
		rc.log.Error("room for an import's rebuild cannot be made", "stream", old.replica.ID.String(), "err", rc.fatal(err))
	}
	return err == nil
}

// imports returns the imports that have messages to give up, in the order of eviction.
func (rc *reclaimer) imports() (list []victim) {
	if !rc.hasImports.Load() {
		return nil
	}
	for _, s := range rc.streams.all() {
		if s.replica.Config().Import != nil && s.serving() != nil && s.State().Msgs > 0 {
			list = append(list, rc.importVictim(s))
		}
	}
	slices.SortFunc(list, compareVictims)
	return list
}

// importBytes returns the size of all imports, and of those in one account.
func (rc *reclaimer) importBytes(account string) (all, own int64) {
	for _, v := range rc.imports() {
		n := int64(v.State().Bytes)
		all += n
		if v.Account() == account {
			own += n
		}
	}
	return all, own
}

// freeDisk reports whether the disk has want free bytes. Imports give up their files if that helps.
func (rc *reclaimer) freeDisk(want int64) bool {
	lacking := func() int64 {
		free, err := rc.space.Free()
		if err != nil {
			return 0
		}
		return want - free
	}
	if lacking() <= 0 {
		return true
	}
	list, gain := rc.imports(), int64(0)
	for _, v := range list {
		gain += rc.fileSize(v.replica) + v.replica.Store.TableBytes()
	}
	if lacking() > gain {
		return false
	}
	for i := 0; i < len(list) && lacking() > 0; i++ {
		if err := rc.shrink(&list[i]); err != nil && !space.IsFull(err) && !rc.life.Closing() {
			rc.log.Error("an import cannot give up its room", "stream", list[i].replica.ID.String(), "err", rc.fatal(err))
		}
	}
	return lacking() <= 0
}

// importVictim returns the import s as a stream that can give up messages. s must be served.
func (rc *reclaimer) importVictim(s *Stream) victim {
	v := victim{Stream: s, kind: importedStream, order: -int64(s.State().Bytes)}
	if svc := s.serving(); svc != nil {
		v.expiry = svc.Expiry
	}
	if s.Hidden() {
		v.kind = hiddenImport
	} else if s.replica.Config().ImportsBucket() {
		v.kind = importedBucket
	}
	return v
}

// beginGivingUp records that the import is about to lose its oldest messages.
func (s *Stream) beginGivingUp() error {
	if s.replica.Config().GaveUp() {
		return nil
	}
	if err := s.changeImport(func(cfg *api.StreamConfig) { cfg.Import.Local.GaveUp = true }); err != nil {
		return err
	}
	s.env.log.Warn("an import gives up messages for lack of room, and fetches them again when there is room; "+
		"free some space, raise the limit, or filter the import", "stream", s.replica.ID.String())
	s.env.watchers.changed()
	return nil
}

// Starved returns the number of consumers that wait for messages which the import has given up.
func (s *Stream) Starved() (n int) {
	s.replica.Lock()
	defer s.replica.Unlock()
	for _, c := range s.replica.Consumers.All() {
		if c.Machine.Starved() {
			n++
		}
	}
	return n
}

// SetChunks records the subjects of the chunks that puts through the import may have left behind.
func (s *Stream) SetChunks(subjects []string) error {
	return s.changeImport(func(cfg *api.StreamConfig) { cfg.Import.Local.Chunks = subjects })
}

// SetPartial records whether the import has removed old values whose successors have not arrived.
func (s *Stream) SetPartial(partial bool) error {
	if s.replica.Config().Import.Local.Partial == partial {
		return nil
	}
	return s.changeImport(func(cfg *api.StreamConfig) { cfg.Import.Local.Partial = partial })
}

// missing returns an error if the stream is an import that may have given up or lost a message at or after
// the sequence from.
func (s *Stream) missing(from uint64) error {
	im := s.replica.Config().Import
	if im != nil && im.Local.Damaged && from <= s.State().Last {
		return api.ErrImportDamaged
	}
	if im == nil || !im.Local.GaveUp && !im.Local.Partial {
		return nil
	}
	if st := s.State(); from < st.First || im.Local.Partial && from <= st.Last {
		return api.ErrImportIncomplete
	}
	return nil
}

// missingFor is like missing for the messages that a new consumer would deliver. It admits a reader
// of one key or object if the import has all that the reader asks for.
func (s *Stream) missingFor(cfg *api.ConsumerConfig) error {
	err := s.missing(cfg.OptStartSeq)
	if err == nil || cfg.DeliverPolicy == api.DeliverNew {
		return nil
	}
	if f := cfg.Filters(); len(f) == 1 && !storage.HasWildcard(f[0]) && s.replica.Config().ImportsBucket() {
		if s.hasWhole(f[0], cfg.DeliverPolicy == api.DeliverLast || cfg.DeliverPolicy == api.DeliverLastPerSubject) {
			return nil
		}
	}
	return err
}

// hasWhole reports whether an imported bucket is certain to have all messages of a subject, or the last one.
func (s *Stream) hasWhole(subj string, onlyLast bool) bool {
	has, ok := s.replica.Store.Subject(subj)
	if !ok || onlyLast || subject.Matches("$O.*.M.>", subj) { // an object has one description
		return ok
	}
	if _, chunks := chunksOf(s.Name(), subj); chunks {
		var o api.Object
		err := s.View(func(storage.Store, sync.Locker) (err error) {
			o, err = s.objectOf(subj)
			return err
		})
		return err == nil && o.Chunks == has.Msgs
	}
	return int64(has.Msgs) == s.replica.Config().Import.MaxMsgsPer
}
