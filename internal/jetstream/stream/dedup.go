package stream

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"petiole/internal/protocol/wire"
	"petiole/storage"
)

// maxID is the length in bytes of the longest message ID that is stored unhashed.
const maxID = 256

// dedupID returns the form of a message ID that is used in the duplicate window and in the store's
// keys. Store keys must be short, so a long ID is hashed.
func dedupID(id string) string {
	if len(id) <= maxID {
		return id
	}
	h := sha256.Sum256([]byte(id))
	return "\x00" + string(h[:])
}

// ddEntry is one message ID in the duplicate window.
type ddEntry struct {
	id   string
	seq  uint64
	time int64 // when the message was stored, on the steady clock
}

// dedup is the duplicate window. It holds a map to look up message IDs, a time-ordered queue to
// expire them, and the changes for the next checkpoint. It uses the steady clock; see
// [command.Publish].
type dedup struct {
	// at is the latest steady clock time seen, and wall is the wall clock at that moment. After a
	// restart, the steady clock continues from them.
	at, wall int64
	ticked   bool // at and wall changed since the last checkpoint

	byID  map[string]uint64 // id → sequence
	queue []ddEntry         // ordered by time; starts at head
	head  int
	// fresh is the index in queue of the first entry that no checkpoint has saved. Earlier entries
	// have a key in the store, which must be deleted when they expire.
	fresh   int
	deleted []string
}

func (d *dedup) init() { d.byID = map[string]uint64{} }

func (d *dedup) load(saved []ddEntry) {
	slices.SortFunc(saved, func(a, b ddEntry) int {
		return cmp.Or(cmp.Compare(a.time, b.time), cmp.Compare(a.seq, b.seq))
	})
	d.queue, d.fresh = saved, len(saved)
	for _, e := range saved {
		d.byID[e.id] = e.seq
	}
	if n := len(saved); n > 0 && saved[n-1].time > d.at { // the window's saved clock (KeyWindow) was lost, so use the newest entry's time
		d.at, d.wall = saved[n-1].time, saved[n-1].time
	}
}

// tick advances the window's clocks. It ignores earlier times, because messages may arrive out of
// time order.
func (d *dedup) tick(steady, wall int64) {
	if steady > d.at {
		d.at, d.wall, d.ticked = steady, wall, true
	}
}

func (d *dedup) lookup(id string) (uint64, bool) {
	seq, ok := d.byID[id]
	return seq, ok
}

func (d *dedup) add(id string, seq uint64, time int64) {
	if _, ok := d.byID[id]; ok { // possible only if deduplication is off
		return
	}
	d.byID[id] = seq
	d.queue = append(d.queue, ddEntry{id: id, seq: seq, time: time})
}

// prune forgets the message IDs that were stored at or before the steady clock time t.
func (d *dedup) prune(t int64) {
	for d.head < len(d.queue) && d.queue[d.head].time <= t {
		e := &d.queue[d.head]
		delete(d.byID, e.id)
		if d.head < d.fresh {
			d.deleted = append(d.deleted, e.id)
		}
		*e = ddEntry{}
		d.head++
	}
	d.fresh = max(d.fresh, d.head)
	if d.head > 1024 && d.head > len(d.queue)/2 {
		n := copy(d.queue, d.queue[d.head:])
		clear(d.queue[n:])
		d.queue = d.queue[:n]
		d.fresh -= d.head
		d.head = 0
	}
}

func (d *dedup) changes(kvs []storage.KV) []storage.KV {
	if d.ticked {
		v := binary.AppendVarint(nil, d.at)
		kvs = append(kvs, storage.KV{Key: KeyWindow, Value: binary.AppendVarint(v, d.wall)})
	}
	for _, id := range d.deleted {
		if _, again := d.byID[id]; !again {
			kvs = append(kvs, storage.KV{Key: PrefixDedup + id})
		}
	}
	for _, e := range d.queue[d.fresh:] {
		v := binary.AppendUvarint(nil, e.seq)
		kvs = append(kvs, storage.KV{Key: PrefixDedup + e.id, Value: binary.AppendVarint(v, e.time)})
	}
	return kvs
}

func (d *dedup) saved() {
	d.fresh = len(d.queue)
	d.deleted = nil
	d.ticked = false
}

// Known returns the sequence of the stored message with the same ID as the header block. It reports
// false if no such message is in the duplicate window at the given steady clock time.
func (m *Machine) Known(header []byte, steady int64) (uint64, bool) {
	id, ok := wire.HeaderValue(header, HeaderMsgID)
	if !ok || len(id) == 0 || m.cfg.Duplicates <= 0 {
		return 0, false
	}
	key := dedupID(string(id))
	seq, ok := m.ids.lookup(key)
	if !ok {
		return 0, false
	}
	in := slices.IndexFunc(m.ids.queue[m.ids.head:], func(e ddEntry) bool { return e.id == key && e.time > steady-int64(m.cfg.Duplicates) })
	return seq, in >= 0
}
