// Package exports stores the state of exports in the meta database: each stream's export
// incarnations with their acknowledged positions, and copies of the positions that a hub's streams
// have received from edges.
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

// Each run of the server exports a stream under its own number, the incarnation. A restored or
// cloned copy of the store shares only the messages stored before the copy was made. So each start
// records the stream's last sequence as the most that earlier runs can have sent. If a hub has more
// under one of their incarnations, it got that from another copy of the store.
//
// The format in the meta database:
//
//	key    group in decimal
//	value  ┌───┬────────┐┌────────────────────┬───────────────┬──────────────┐
//	       │ 1 │ uid(16)││ incarnation uvarint│ acked uvarint │ last uvarint │…
//	       └───┴────────┘└────────────────────┴───────────────┴──────────────┘
const bucketRuns = "runs"

// Run describes how far a stream was exported during one run of the server, from a start to the
// following stop. The field Incarnation is the number that identifies the run.
type Run struct {
	Incarnation uint64
	Acked       uint64 // a sequence that the hub is known to have reached
	Last        uint64 // the highest sequence that this store can have sent during that run of the server; the constant Running if the run has not ended
	Sent        *Sent  // nil unless this process exports under the incarnation; it is not stored
}

// Running is the value of Run.Last for the server's current run, whose last sequence is not known
// yet.
const Running = math.MaxUint64

// MaxRuns limits the number of server runs whose export progress is kept for one stream.
const MaxRuns = 1024

// History records how far each stream was exported during each run of the server.
type History struct {
	meta *metadb.DB
	log  *slog.Logger

	mu     sync.Mutex
	opened map[storage.GroupID]uint64 // each stream's last sequence when it first came online
	groups map[storage.GroupID]*runs
}

// runs holds one stream's export progress for each run of the server.
type runs struct {
	uid  [16]byte
	list []Run // one entry for each run of the server, least recently updated first
	// unsettled is set if the stream has been offline since the server started. Its last sequence
	// is then unknown, so entries for earlier server runs may still be marked Running.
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
			*v, n = binary.Uvarint(b)
			if n <= 0 {
				return nil, storage.ErrCorrupt
			}
			b = b[n:]
		}
		r.list = append(r.list, x)
	}
	return r, nil
}

// settle marks the earlier server runs as ended at opened, the stream's last sequence when this
// server started. It reports whether any entry has changed.
func (r *runs) settle(opened uint64) (changed bool) {
	r.unsettled = false
	for i := range r.list {
		if r.list[i].Last > opened {
			r.list[i].Last, changed = opened, true
		}
	}
	return changed
}

// NewHistory returns the history kept in a meta database. Call Open before using it.
func NewHistory(meta *metadb.DB, log *slog.Logger) *History { return &History{meta: meta, log: log} }

// Open loads the history and marks the earlier server runs as ended. Call it before any stream
// stores a new message. opened holds the last sequence of each online stream. waiting reports
// whether an offline stream may come online later. put writes to the meta database.
func (h *History) Open(opened map[storage.GroupID]uint64, waiting func(storage.GroupID) bool, put func(bucket string, kvs ...metadb.KV) error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.opened, h.groups = opened, map[storage.GroupID]*runs{}
	var kvs []metadb.KV
	damaged := func(key string, err error) {
		h.log.Error("a stream's export history is damaged; the hub's position will be compared with the stream", "group", key, "err", err)
	}
	err := h.meta.ForEachIntact(bucketRuns, "", func(key string, value []byte) error {
		n, err := strconv.ParseUint(key, 10, 64)
		r, derr := decodeRuns(value)
		if err := errors.Join(err, derr); err != nil {
			damaged(key, err)
			return nil
		}
		g := storage.GroupID(n)
		last, up := opened[g]
		if !up && !waiting(g) {
			kvs = append(kvs, metadb.KV{Key: key}) // the stream has been deleted
			return nil
		}
		h.groups[g] = r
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

// Reopen does the work of Open for a stream that was offline at the start and has now come online.
// last is the stream's last sequence.
func (h *History) Reopen(g storage.GroupID, uid [16]byte, last uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.groups == nil {
		return // recovery is still running, and Open will cover the stream
	}
	if _, known := h.opened[g]; !known {
		h.opened[g] = last
	}
	if r := h.of(g, uid); r.unsettled {
		r.settle(h.opened[g])
	}
}

// of returns a stream's export history. The caller holds mu.
func (h *History) of(g storage.GroupID, uid [16]byte) *runs {
	r := h.groups[g]
	if r == nil || r.uid != uid {
		r = &runs{uid: uid}
		h.groups[g] = r
	}
	return r
}

// OpenedAt returns the last sequence that a stream had when it first came online in this run of the
// server.
func (h *History) OpenedAt(g storage.GroupID) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.opened[g]
}

// List returns how far a stream was exported during each run of the server. The caller owns the
// slice.
func (h *History) List(g storage.GroupID, uid [16]byte) []Run {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.of(g, uid).list)
}

// Note adds entries to a stream's export history, replacing those with the same incarnation
// numbers. If durable is set, it also writes them to the meta database. When the history is too
// long, the least recently updated entries are dropped, and not the oldest. The server run in which
// a hub last received messages stays relevant, however many later runs have sent nothing.
func (h *History) Note(g storage.GroupID, uid [16]byte, durable bool, list ...Run) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.of(g, uid)
	had := r.list
	r.list = slices.Clone(had)
	for _, n := range list {
		r.list = append(slices.DeleteFunc(r.list, func(run Run) bool { return run.Incarnation == n.Incarnation }), n)
	}
	r.list = r.list[max(0, len(r.list)-MaxRuns):]
	if !durable {
		return nil
	}
	err := h.meta.Put(bucketRuns, metadb.KV{Key: strconv.FormatUint(uint64(g), 10), Value: r.encode()})
	if err != nil {
		r.list = had
	}
	return err
}

// Drop forgets a deleted stream.
func (h *History) Drop(g storage.GroupID) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.opened, g)
	if h.groups[g] == nil {
		return nil
	}
	delete(h.groups, g)
	return h.meta.Put(bucketRuns, metadb.KV{Key: strconv.FormatUint(uint64(g), 10)})
}
