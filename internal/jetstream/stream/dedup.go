package stream

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// maxID is the length in bytes of the longest message ID that is stored unhashed.
const maxID = 256

// A bounded window keeps all IDs for [api.DefaultDuplicates], and beyond that only the newest maxBoundedIDs.
// Other values would need new [Rules].
const (
	maxBoundedIDs = 1 << 16
	captureWindow = 48 * time.Hour // outlasts any power cut, of which at most a day counts
)

// idWindow says for how long a stream remembers message IDs.
type idWindow struct {
	length  time.Duration
	bounded bool
}

// idWindow returns the stream's duplicate window. That of a capture stream or of orders is longer than its configuration
// says, unless the export or a client has set one.
func (v *view) idWindow() idWindow {
	switch {
	case v.cfg.BoundedWindow() > 0:
		return idWindow{v.cfg.Duplicates, true}
	case v.cfg.Duplicates == api.DefaultDuplicates && v.comparesRepeats():
		return idWindow{captureWindow, true}
	}
	return idWindow{length: v.cfg.Duplicates}
}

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
	sum  uint32 // see [Machine.sum]; 0 if unknown
	// again is the sequence under which a lost message was stored once more, or 0. seq stays, because it orders the queue.
	again uint64
	free  bool // the message was a cancelled order. The entry stays, because it counts towards maxBoundedIDs.
}

// stored returns the message's latest sequence.
func (e *ddEntry) stored() uint64 { return cmp.Or(e.again, e.seq) }

func (e *ddEntry) encode() []byte {
	v := binary.AppendVarint(binary.AppendUvarint(nil, e.seq), e.time)
	if e.sum != 0 || e.free {
		v = binary.AppendUvarint(v, uint64(e.sum))
	}
	if e.again != 0 || e.free {
		v = binary.AppendUvarint(v, e.again)
	}
	if e.free {
		v = append(v, 1)
	}
	return v
}

func decodeID(id string, v []byte) (e ddEntry, ok bool) {
	r := varint.NewReader(v)
	e = ddEntry{id: id, seq: r.Uint(), time: r.Int()}
	if r.Len() > 0 {
		e.sum = uint32(r.Uint())
	}
	if r.Len() > 0 {
		e.again = r.Uint()
	}
	e.free = r.Len() > 0
	return e, !r.Failed()
}

// dedup is the duplicate window. It holds a map to look up message IDs, a time-ordered queue to
// expire them, and the changes for the next checkpoint. It uses the steady clock; see
// [command.Publish].
type dedup struct {
	// at is the latest steady clock time seen, and wall is the wall clock at that moment. After a
	// restart, the steady clock continues from them.
	at, wall int64
	// lostThrough is the last position of an export that has passed over a missing message.
	lostThrough uint64
	ticked      bool // the fields above changed since the last checkpoint

	byID    map[string]uint64 // id → index in queue, plus shifted
	queue   []ddEntry         // ordered by time; starts at head
	head    int
	shifted uint64 // how far the entries have moved towards the start of queue
	// fresh is the index in queue of the first entry that no checkpoint has saved. Earlier entries
	// have a key in the store, which must be deleted when they expire.
	fresh   int
	deleted []string
	changed []string // the IDs of saved entries that have changed since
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

func (d *dedup) add(id string, seq uint64, time int64, sum uint32) {
	if _, ok := d.byID[id]; ok {
		return
	}
	d.byID[id] = d.shifted + uint64(len(d.queue))
	d.queue = append(d.queue, ddEntry{id: id, seq: seq, time: time, sum: sum})
}

// expired reports whether the queue's entry i has left the window at the steady clock time now.
func (d *dedup) expired(i int, now int64, w idWindow) bool {
	if w.bounded && len(d.queue)-i > maxBoundedIDs {
		w.length = min(w.length, api.DefaultDuplicates)
	}
	return d.queue[i].time <= now-int64(w.length)
}

// prune forgets the message IDs that have left the window.
func (d *dedup) prune(w idWindow) {
	for d.head < len(d.queue) && d.expired(d.head, d.at, w) {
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
		v := binary.AppendVarint(binary.AppendVarint(nil, d.at), d.wall)
		if d.lostThrough != 0 {
			v = binary.AppendUvarint(v, d.lostThrough)
		}
		kvs = append(kvs, storage.KV{Key: KeyWindow, Value: v})
	}
	for _, id := range d.deleted {
		if _, again := d.byID[id]; !again {
			kvs = append(kvs, storage.KV{Key: PrefixDedup + id})
		}
	}
	for _, id := range d.changed {
		if i, ok := d.index(id); ok && i < d.fresh {
			kvs = append(kvs, storage.KV{Key: PrefixDedup + id, Value: d.queue[i].encode()})
		}
	}
	for _, e := range d.queue[d.fresh:] {
		kvs = append(kvs, storage.KV{Key: PrefixDedup + e.id, Value: e.encode()})
	}
	return kvs
}

// decodeWindow reads the value of KeyWindow.
func (d *dedup) decodeWindow(v []byte) bool {
	r := varint.NewReader(v)
	at, wall, lostThrough := r.Int(), r.Int(), uint64(0)
	if r.Len() > 0 {
		lostThrough = r.Uint()
	}
	if !r.Failed() {
		d.at, d.wall, d.lostThrough = at, wall, lostThrough
	}
	return !r.Failed()
}

func (d *dedup) saved() {
	d.fresh = len(d.queue)
	d.deleted, d.changed = nil, nil
	d.ticked = false
}

// DuplicateWindow returns for how long the stream remembers message IDs.
func (m *Machine) DuplicateWindow() time.Duration { return m.idWindow().length }

// DuplicateSpan returns how far back the stream recognizes repeats at the given steady clock time.
func (m *Machine) DuplicateSpan(steady int64) time.Duration {
	w, oldest := m.idWindow(), len(m.ids.queue)-maxBoundedIDs
	if oldest < m.ids.head || !w.bounded {
		return w.length
	}
	return min(w.length, max(api.DefaultDuplicates, time.Duration(steady-m.ids.queue[oldest].time)))
}
