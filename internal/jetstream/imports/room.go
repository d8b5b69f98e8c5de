package imports

import (
	"math"

	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/space"
	"petiole/internal/nats/access/accounts"
)

// An import is only a copy, so the edge's own messages come first. An import leaves a reserve of each
// limit free, and gives up its messages before an original is refused or an unsent one is evicted.
// See "Room" in sync/imports/README.md.

// Room returns by how many bytes the import r may grow, and names the tightest limit. The messages of
// an export's keep count as room, but it evicts none. A result of want or more may be too low.
func (ip *Importer) Room(r *replica.Replica, want int64) (room int64, limit string) {
	room, limit = ip.roomWith(r, want, kept{})
	if room < want && limit != service.OwnLimit {
		if k := ip.kept(r.ID.Account); k.all > 0 {
			return ip.roomWith(r, want, k)
		}
	}
	return room, limit
}

// kept is the size of the messages that stay only for an export's keep: all, and those in one account.
type kept struct{ all, own int64 }

func (ip *Importer) kept(account string) (k kept) {
	for s := range ip.o.Streams.All {
		if svc := s.Serving(); svc != nil && !s.Replica().Memory {
			n := svc.Expiry.SpareBytes()
			k.all += n
			if s.Replica().ID.Account == account {
				k.own += n
			}
		}
	}
	return k
}

// roomWith is like Room, and counts k as free.
func (ip *Importer) roomWith(r *replica.Replica, want int64, k kept) (room int64, limit string) {
	old := ip.Replaced(r)
	part := int64(space.ReservePart)
	if old != nil { // the room of the stream that a rebuild replaces will soon be free
		part *= 2
	}
	room = math.MaxInt64
	within := func(name string, left int64) {
		if left < room {
			room, limit = left, name
		}
	}
	if most := ip.o.MaxBytes(r.Config().Name); most > 0 {
		if old != nil && old.Replica().Config().GaveUp() { // it may stay for long, so the two share the limit
			most -= int64(old.Replica().Store.State().Bytes)
		}
		within(service.OwnLimit, most-int64(r.Store.State().Bytes))
	}
	if most, used := ip.o.Accounts.Quota.Bounds(false); most > 0 {
		within("max_file", most-most/part-used+k.all)
	}
	acc := ip.o.Accounts.Get(r.ID.Account)
	if l := acc.Limits(); l == nil || l.For(1).MaxStore < 0 {
		within("the account's limit", 0)
	} else if most := l.For(1).MaxStore; most > 0 {
		within("the account's limit", most-most/part-acc.Used()[0].Store+k.own)
	}
	if most := ip.o.Capacity; most > 0 {
		within("the address space", most-most/part-ip.o.Space.FileBytes.Load()-ip.o.Unsaved())
	}
	within(DiskLimit, ip.diskRoom(r, want, part, k.all))
	return room, limit
}

// DiskLimit is the name that [Importer.Room] gives the free disk space.
const DiskLimit = "the disk"

// diskRoom returns how many bytes the disk has for the import r. It counts the free pages of r's
// file only if the result would otherwise be less than want.
func (ip *Importer) diskRoom(r *replica.Replica, want, part, kept int64) int64 {
	free, err := ip.o.Space.Available()
	if err != nil || free == math.MaxInt64 {
		return math.MaxInt64
	}
	unsaved := ip.o.Unsaved()
	room := free + kept - unsaved - unsaved/4 - ip.o.Space.Reserve(free, part)
	if free+kept < space.Margin || kept == 0 && ip.o.Space.Full.Load() { // even the log's growth would make room scarce
		return min(room, 0)
	}
	if room < want {
		w, _ := r.Waste() // a file that cannot be measured counts as having no free pages
		room = max(room, 0) + max(w.Free+w.Unfreed-unsaved-unsaved/4, 0)
	}
	return room
}

// Replaced returns the import that the hidden import r is to replace, or nil.
func (ip *Importer) Replaced(r *replica.Replica) Stream {
	if !r.Hidden() {
		return nil
	}
	if old, _ := ip.o.Streams.Lookup(accounts.StreamID{Account: r.ID.Account, Name: r.Config().Name}); old != nil && old.Replica().Config().Import != nil {
		return old
	}
	return nil
}
