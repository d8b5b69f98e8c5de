// Package exports is what the meta database knows of the exports of streams: under which
// numbers a stream has gone to hubs and how far, and copies of the positions up to which a
// stream has what edges export.
package exports

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"math"
	"slices"
	"strconv"
	"sync"

	"petiole/storage"
	"petiole/storage/metadb"
)

// A stream goes to hubs under numbers, incarnations, of which each run of the
// program has its own. A copy of the store that is put in place later, or beside
// this one, shares what was stored up to the moment of copying, and nothing after
// that. So at each opening it is noted where the stream ended, up to which the runs
// before can have sent: a hub that has got further under one of their numbers has
// it from another store.
//
// The meta database has it:
//
//	key    group in decimal
//	value  ┌───┬────────┐┌────────────────────┬───────────────┬──────────────┐
//	       │ 1 │ uid(16)││ incarnation uvarint│ acked uvarint │ last uvarint │…
//	       └───┴────────┘└────────────────────┴───────────────┴──────────────┘
const bucketRuns = "runs"

// Run is what is known of the exports under one incarnation.
type Run struct {
	Incarnation uint64
	Acked       uint64 // the hub is known to have been here
	Last        uint64 // up to here it is this stream that was sent; Running in the present run
}

// Running is how far the present run reaches: as far as the stream.
const Running = math.MaxUint64

// MaxRuns bounds what is remembered of one stream.
const MaxRuns = 1024

// History is what is known of all streams.
type History struct {
	meta *metadb.DB
	log  *slog.Logger

	mu     sync.Mutex
	opened map[storage.GroupID]uint64 // last sequence when the stream came into service
	groups map[storage.GroupID]*runs
}

// runs are those of one stream.
type runs struct {
	uid  [16]byte
	list []Run // in the order in which they were noted
	// unsettled: the stream has been out of service since the store was opened, and
	// runs before this one may be Running in the list.
	unsettled bool
}

func (r *runs) encode() []byte {
	b := append([]byte{1}, r.uid[:]...)
	for _, x := range r.list {
		b = binary.AppendUvarint(b, x.Incarnation)
		b = binary.AppendUvarint(b, x.Acked)
		b = binary.AppendUvarint(b, x.Last)
	}
	return b
}

func decodeRuns(b []byte) (*runs, error) {
	if len(b) < 17 || b[0] != 1 {
		return nil, storage.ErrCorrupt
	}
	r := &runs{uid: [16]byte(b[1:17])}
	for b = b[17:]; len(b) > 0; {
		var x Run
		for _, v := range []*uint64{&x.Incarnation, &x.Acked, &x.Last} {
			n := 0
			if *v, n = binary.Uvarint(b); n <= 0 {
				return nil, storage.ErrCorrupt
			}
			b = b[n:]
		}
		r.list = append(r.list, x)
	}
	return r, nil
}

// settle ends the runs in the list where the stream ended when it was opened. It
// reports whether that changed any.
func (r *runs) settle(opened uint64) (changed bool) {
	r.unsettled = false
	for i := range r.list {
		if r.list[i].Last > opened {
			r.list[i].Last, changed = opened, true
		}
	}
	return changed
}

// NewHistory returns what a store's meta database knows, after open.
func NewHistory(meta *metadb.DB, log *slog.Logger) *History { return &History{meta: meta, log: log} }

// Open settles the runs before this one, before any stream takes a message. opened has
// where the streams that serve end, waiting are those that may serve later. put writes to
// the meta database when there is room.
func (b *History) Open(opened map[storage.GroupID]uint64, waiting func(storage.GroupID) bool, put func(bucket string, kvs ...metadb.KV) error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.opened, b.groups = opened, map[storage.GroupID]*runs{}
	var kvs []metadb.KV
	damaged := func(key string, err error) {
		b.log.Error("what is known of a stream's exports is damaged; what the hub has is compared with the stream", "group", key, "err", err)
	}
	err := b.meta.ForEachIntact(bucketRuns, "", func(key string, value []byte) error {
		n, err := strconv.ParseUint(key, 10, 64)
		r, derr := decodeRuns(value)
		if err := errors.Join(err, derr); err != nil {
			damaged(key, err)
			return nil
		}
		g := storage.GroupID(n)
		last, up := opened[g]
		if !up && !waiting(g) {
			kvs = append(kvs, metadb.KV{Key: key}) // deleted
			return nil
		}
		b.groups[g] = r
		if !up {
			r.unsettled = true
		} else if r.settle(last) {
			kvs = append(kvs, metadb.KV{Key: key, Value: r.encode()})
		}
		return nil
	}, damaged)
	if err == nil && len(kvs) > 0 {
		err = put(bucketRuns, kvs...)
	}
	return err
}

// Reopen is open for a stream that could not serve at the start, and now ends at last.
func (b *History) Reopen(g storage.GroupID, uid [16]byte, last uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.groups == nil {
		return // recovery goes on
	}
	if _, known := b.opened[g]; !known {
		b.opened[g] = last
	}
	if r := b.of(g, uid); r.unsettled {
		r.settle(b.opened[g])
	}
}

// of returns a stream's runs. The caller holds mu.
func (b *History) of(g storage.GroupID, uid [16]byte) *runs {
	r := b.groups[g]
	if r == nil || r.uid != uid {
		r = &runs{uid: uid}
		b.groups[g] = r
	}
	return r
}

// OpenedAt returns where a stream ended when the present run began.
func (b *History) OpenedAt(g storage.GroupID) uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.opened[g]
}

// List returns what is known of a stream's exports. The slice is the caller's.
func (b *History) List(g storage.GroupID, uid [16]byte) []Run {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.of(g, uid).list)
}

// Note adds runs of a stream, in the place of those with their incarnations, and returns
// when that is durable, if it is to be. Those noted last are remembered longest: it is what a
// hub has that counts, and there may have been any number of runs since that sent nothing.
func (b *History) Note(g storage.GroupID, uid [16]byte, durable bool, list ...Run) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.of(g, uid)
	had := r.list
	r.list = slices.Clone(had)
	for _, n := range list {
		r.list = append(slices.DeleteFunc(r.list, func(h Run) bool { return h.Incarnation == n.Incarnation }), n)
	}
	r.list = r.list[max(0, len(r.list)-MaxRuns):]
	if !durable {
		return nil
	}
	err := b.meta.Put(bucketRuns, metadb.KV{Key: strconv.FormatUint(uint64(g), 10), Value: r.encode()})
	if err != nil {
		r.list = had
	}
	return err
}

// Drop forgets a deleted stream.
func (b *History) Drop(g storage.GroupID) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.opened, g)
	if b.groups[g] == nil {
		return nil
	}
	delete(b.groups, g)
	return b.meta.Put(bucketRuns, metadb.KV{Key: strconv.FormatUint(uint64(g), 10)})
}
