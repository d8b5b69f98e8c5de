package jetstream

import (
	"math"
	"slices"

	"petiole/internal/jetstream/space"
)

// Delivered messages, and the excess of a stream with limits, stay only while there is room. This file keeps them out
// of the reserve of the disk and of each storage limit. It works in the background, so no publisher waits for it.
// The leader of a replicated stream decides by its own disk.

// keepReserves trims the streams after each delivery and as they grow, until the engine closes.
func (rc *reclaimer) keepReserves() {
	for {
		select {
		case <-rc.life.Done():
			return
		case <-rc.trimming:
		}
		rc.trimToLimits()
		if err := rc.trimToDisk(); err != nil && !space.IsFull(err) && !rc.life.Closing() {
			rc.log.Error("delivered messages cannot give up their room", "err", rc.fatal(err))
		}
	}
}

// trimmable returns those of the selected file streams that have such messages, in the order of eviction.
func (rc *reclaimer) trimmable(selected func(*Stream) bool) (list []victim) {
	for _, s := range rc.streams.all() {
		if s.replica.Memory || !selected(s) || s.replica.Repairing() {
			continue
		}
		if v, ok := asVictim(s); ok {
			list = append(list, v)
		}
	}
	slices.SortFunc(list, compareVictims)
	return list
}

func anyStream(*Stream) bool { return true }

// bytes estimates how much the stream can give up at most.
func (v *victim) bytes() int64 {
	if v.kind == excess {
		return int64(v.State().Bytes)
	}
	return v.expiry.SpareBytes()
}

// trimToLimits keeps the reserves of max_file and of the accounts' limits.
func (rc *reclaimer) trimToLimits() {
	rc.trim(rc.limitsVictims(spareResults))
	if len(rc.limitsVictims(excess)) == 0 {
		return
	}
	rc.pressure.call() // streams learn late what is delivered, so further readings and results may go first
	rc.trim(rc.limitsVictims(excess))
}

// limitsVictims returns the streams that can give room to a limit's reserve, with no kind after last. A local stream's
// excess may use the reserve, because [reclaimer.Quota] evicts it when a message needs the room.
func (rc *reclaimer) limitsVictims(last victimKind) []victim {
	return slices.DeleteFunc(rc.trimmable(rc.inLimitsReserve), func(v victim) bool {
		return v.kind > last || v.kind == excess && !v.Replicated()
	})
}

func (rc *reclaimer) trim(list []victim) {
	for _, v := range list {
		for rc.inLimitsReserve(v.Stream) && v.evict(min(v.State().Bytes/aheadPart, maxAhead)+1) {
		}
	}
}

// inLimitsReserve reports whether less than its reserve is left of a storage limit that s counts against.
func (rc *reclaimer) inLimitsReserve(s *Stream) bool {
	if limit, used := rc.accounts.Quota.Bounds(false); limit > 0 && used > limit-limit/space.ReservePart {
		return true
	}
	limits, replicas := s.acc.Limits(), s.replica.Config().Replicas
	if limits == nil {
		return false
	}
	limit := limits.For(replicas).MaxStore
	return limit > 0 && !s.acc.RoomAfter(false, replicas, limit/space.ReservePart)
}

// trimToDisk keeps the disk's reserve. Near it, each large stream evicts enough for its file to stop growing. If
// the reserve is in use nevertheless, as after a long outage, the files shrink. So do those of delivered messages,
// before an unsent one is evicted.
func (rc *reclaimer) trimToDisk() error {
	if _, _, lack := rc.diskRoom(); lack <= 0 {
		return nil
	}
	list := rc.trimmable(anyStream)
	exceeding := slices.ContainsFunc(list, func(v victim) bool { return v.kind == excess })
	for _, v := range list {
		free, reserve, lack := rc.diskRoom()
		large := v.bytes() - reserve/4 // a small stream would lose much, and free little
		switch {
		case lack <= 0 || rc.space.Full.Load(): // a full disk has its own remedies
			return nil
		case large <= 0:
		case free < reserve-reserve/4, exceeding && v.kind != excess:
			if err := rc.giveBack(&v, free); err != nil {
				return err
			}
		default:
			w, _ := v.replica.Waste() // a file that cannot be measured counts as having no free pages
			if lack -= w.Free + w.Unfreed; lack > 0 {
				v.evict(uint64(min(lack+maxAhead, large)))
			}
		}
	}
	return nil
}

// diskRoom returns the disk's free bytes and its reserve. lack is positive if the next checkpoints would come close to the reserve.
func (rc *reclaimer) diskRoom() (free, reserve, lack int64) {
	free = rc.free()
	if free == math.MaxInt64 {
		return free, 0, 0
	}
	reserve = rc.space.Reserve(free, space.ReservePart)
	unsaved := rc.checkpointer.TableBytes()
	return free, reserve, reserve + reserve/4 + unsaved + unsaved/4 - free
}

// giveBack shortens a stream's file. It keeps as many of the newest messages as can be copied without filling the disk.
func (rc *reclaimer) giveBack(v *victim, free int64) error {
	if !v.Replicated() { // a publisher that waits for the lock might hold up the commit of a replicated stream
		rc.mu.Lock()
		defer rc.mu.Unlock()
		rc.spared = nil // a compaction takes the free pages
	}
	fits, has := free/4, int64(v.State().Bytes)
	if has <= fits {
		return nil
	}
	v.evict(uint64(has - fits))
	if int64(v.State().Bytes) > fits || !rc.mostlyFree(v.replica) {
		return nil
	}
	w, saved, err := rc.save(v)
	if saved {
		_, err = rc.compactNow(v.replica, w)
	}
	return err
}

// KeptBytes estimates the size of the delivered messages that give way when the disk gets short.
func (e *Engine) KeptBytes() (sum int64) {
	e.trimming.Wake() // another program may have filled the disk
	for _, v := range e.reclaimer.trimmable(anyStream) {
		if v.kind != excess {
			sum += v.bytes()
		}
	}
	return sum
}
