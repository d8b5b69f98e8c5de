package jetstream

import (
	"slices"

	"petiole/internal/jetstream/imports"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/space"
)

// This file evicts the messages of imports. Package imports decides how much room they may take.

// minDiskGain is the size below which an import's file is not worth giving up on a full disk.
const minDiskGain = 1 << 20

// mayGiveUp reports whether s is an import whose messages may be evicted.
func mayGiveUp(s *Stream) bool {
	cfg := s.replica.Config()
	return cfg.Import != nil && !cfg.Protected()
}

// GiveWay implements [service.Reclaimer].
func (rc *reclaimer) GiveWay(r *replica.Replica, msgs, whole uint64, next int64) error {
	replaced, _ := rc.importer.Replaced(r).(streamParts)
	old := replaced.s
	if old == nil || old.serving() == nil || !mayGiveUp(old) {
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
	room, limit := rc.importer.Room(r, need)
	if limit == service.OwnLimit && !old.replica.Config().GaveUp() { // the room of old does not count against that limit
		return nil
	}
	if room >= next || need-room > int64(had.Bytes)+int64(had.Bytes/16) { // the margin allows for an estimate that is too high
		return nil
	}
	v := rc.importVictim(old)
	if limit != imports.DiskLimit {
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
	if size > most && mayGiveUp(s) {
		v := e.reclaimer.importVictim(s)
		v.evict(size - most)
	}
}

// releaseFile makes an outdated import give up its file, on a disk that has no room even to begin its
// rebuild. It reports whether it has. A file that is too small to let the rebuild grow stays.
func (rc *reclaimer) releaseFile(old *Stream) bool {
	if !mayGiveUp(old) || rc.fileSize(old.replica) <= space.Margin {
		return false
	}
	v := rc.importVictim(old)
	err := rc.shrink(&v)
	if err != nil && !space.IsFull(err) && !rc.life.Closing() {
		rc.log.Error("room for an import's rebuild cannot be made", "stream", old.replica.ID.String(), "err", rc.fatal(err))
	}
	return err == nil
}

// importVictims returns the imports that have messages to give up, in the order of eviction.
func (rc *reclaimer) importVictims() (list []victim) {
	if !rc.hasImports.Load() {
		return nil
	}
	for _, s := range rc.streams.all() {
		if mayGiveUp(s) && s.serving() != nil && s.State().Msgs > 0 {
			list = append(list, rc.importVictim(s))
		}
	}
	slices.SortFunc(list, compareVictims)
	return list
}

// importBytes returns the size of all imports, and of those in one account.
func (rc *reclaimer) importBytes(account string) (all, own int64) {
	for _, v := range rc.importVictims() {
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
	list, gain := rc.importVictims(), int64(0)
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
