package stream

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/protocol/wire"
	"petiole/storage"
)

// maxID is the length in bytes of the longest message ID that is stored unhashed.
const maxID = 256

// A bounded window keeps all IDs for unboundedSpan, and beyond that only the newest maxBoundedIDs. The
// stream's configuration turns the bound on, so a replay needs no [Rules] for it. Other values would.
const (
	unboundedSpan = 2 * time.Minute
	maxBoundedIDs = 1 << 16
)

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
	time int64  // when the message was stored, on the steady clock
	sum  uint32 // see payloadSum; 0 if unknown
}

// payloadSum returns a checksum that is never 0. A stream remembers it with each ID, because it may remove
// the message long before the ID.
func payloadSum(data []byte) uint32 { return max(crc32.ChecksumIEEE(data), 1) }

// dedup is the duplicate window. It holds a map to look up message IDs, a time-ordered queue to
// expire them, and the changes for the next checkpoint. It uses the steady clock; see
// [command.Publish].
type dedup struct {
	// at is the latest steady clock time seen, and wall is the wall clock at that moment. After a
	// restart, the steady clock continues from them.
	at, wall int64
	ticked   bool // at and wall changed since the last checkpoint

	byID    map[string]uint64 // id → index in queue, plus shifted
	queue   []ddEntry         // ordered by time; starts at head
	head    int
	shifted uint64 // how far the entries have moved towards the start of queue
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
	for i, e := range saved {
		d.byID[e.id] = uint64(i)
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

// index returns the place of an ID in the queue.
func (d *dedup) index(id string) (int, bool) {
	n, ok := d.byID[id]
	return int(n - d.shifted), ok
}

func (d *dedup) lookup(id string) (uint64, bool) {
	if i, ok := d.index(id); ok {
		return d.queue[i].seq, true
	}
	return 0, false
}

func (d *dedup) add(id string, seq uint64, time int64, sum uint32) {
	if _, ok := d.byID[id]; ok { // possible only if deduplication is off
		return
	}
	d.byID[id] = d.shifted + uint64(len(d.queue))
	d.queue = append(d.queue, ddEntry{id: id, seq: seq, time: time, sum: sum})
}

// expired reports whether the queue's entry i has left the window at the steady clock time now.
func (d *dedup) expired(i int, now int64, cfg *api.StreamConfig) bool {
	window := cfg.Duplicates
	if len(d.queue)-i > maxBoundedIDs && cfg.BoundedWindow() > 0 {
		window = min(window, unboundedSpan)
	}
	return d.queue[i].time <= now-int64(window)
}

// prune forgets the message IDs that have left the window.
func (d *dedup) prune(cfg *api.StreamConfig) {
	for d.head < len(d.queue) && d.expired(d.head, d.at, cfg) {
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
		d.shifted += uint64(d.head)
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
		v := binary.AppendVarint(binary.AppendUvarint(nil, e.seq), e.time)
		if e.sum != 0 {
			v = binary.AppendUvarint(v, uint64(e.sum))
		}
		kvs = append(kvs, storage.KV{Key: PrefixDedup + e.id, Value: v})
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
	i, ok := m.ids.index(dedupID(string(id)))
	if !ok || m.ids.expired(i, steady, &m.cfg) {
		return 0, false
	}
	return m.ids.queue[i].seq, true
}

// Reuses reports whether the stream knows the ID in header from a message with another payload.
func (m *Machine) Reuses(header, data []byte) bool {
	if m.cfg.AllowMsgCounter { // it writes the payloads itself
		return false
	}
	i, ok := m.ids.index(dedupID(parseHeaders(header).msgID))
	if !ok {
		return false
	}
	e := &m.ids.queue[i]
	if e.sum != 0 {
		return e.sum != payloadSum(data)
	}
	first, err := m.store.Load(e.seq) // the ID comes from an older release, or from a snapshot
	return err == nil && !bytes.Equal(first.Data, data)
}

// DuplicateSpan returns how far back the stream recognizes repeats at the given steady clock time.
func (m *Machine) DuplicateSpan(steady int64) time.Duration {
	oldest := len(m.ids.queue) - maxBoundedIDs
	if oldest < m.ids.head || m.cfg.BoundedWindow() == 0 {
		return m.cfg.Duplicates
	}
	return min(m.cfg.Duplicates, max(unboundedSpan, time.Duration(steady-m.ids.queue[oldest].time)))
}
