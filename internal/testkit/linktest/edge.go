// Package linktest has in-memory streams, stores and targets for tests of the link.
package linktest

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/sync/export"
	"petiole/sync/transfer"
)

// Stream is a local stream in memory.
type Stream struct {
	mu       sync.Mutex
	uid      [16]byte
	Msgs     map[uint64]storage.Message
	first    uint64
	last     uint64
	watchers map[int]func()
	nextW    int
	Damaged  map[uint64]bool // sequences whose reads fail
	runs     []export.Run    // one record for each time the edge started exporting the stream; see reopen
	opened   uint64
}

// NewStream returns an empty stream whose UID begins with uid.
func NewStream(uid byte) *Stream {
	return &Stream{uid: [16]byte{uid}, Msgs: map[uint64]storage.Message{}, first: 1, watchers: map[int]func(){}}
}

// UID implements [export.Source].
func (s *Stream) UID() [16]byte { return s.uid }

// DurableState implements [export.Source].
func (s *Stream) DurableState() storage.State {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := storage.State{Msgs: uint64(len(s.Msgs)), First: s.first, Last: s.last}
	for _, m := range s.Msgs {
		st.Bytes = uint64(len(s.Msgs)) * m.Size()
		break
	}
	return st
}

// Range implements [export.Source].
func (s *Stream) Range(from uint64, fn func(storage.Message) bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for seq := max(from, s.first); seq <= s.last; seq++ {
		if s.Damaged[seq] {
			return &storage.CorruptError{File: "msgs.db", Seq: seq, Reason: "checksum"}
		}
		if m, ok := s.Msgs[seq]; ok && !fn(m) {
			return nil
		}
	}
	return nil
}

// Watch implements [export.Source].
func (s *Stream) Watch(fn func()) func() {
	s.mu.Lock()
	defer s.mu.Unlock()
	id := s.nextW
	s.nextW++
	s.watchers[id] = fn
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.watchers, id)
	}
}

// Add appends messages with the data, one each.
func (s *Stream) Add(data ...[]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range data {
		s.last++
		s.Msgs[s.last] = storage.Message{
			Seq: s.last, Time: time.Now().UnixNano(),
			Subject: fmt.Sprintf("plant.sensor%d", s.last%7), Data: d,
		}
	}
	for _, fn := range s.watchers {
		fn()
	}
}

// AddN appends n messages of the given size. Each begins with its sequence.
func (s *Stream) AddN(n, size int) {
	data := make([][]byte, n)
	base := s.DurableState().Last
	for i := range data {
		data[i] = make([]byte, max(size, 8))
		binary.BigEndian.PutUint64(data[i], base+uint64(i)+1)
	}
	s.Add(data...)
}

// Remove deletes messages.
func (s *Stream) Remove(seqs ...uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, q := range seqs {
		delete(s.Msgs, q)
	}
	for s.first <= s.last && s.Msgs[s.first].Seq == 0 {
		s.first++
	}
}

// Truncate drops all messages after last, like a disk that lost synced writes.
func (s *Stream) Truncate(last uint64) {
	s.mu.Lock()
	for ; s.last > last; s.last-- {
		delete(s.Msgs, s.last)
	}
	s.mu.Unlock()
	s.reopen()
}

// reopen simulates a restart of the edge.
func (s *Stream) reopen() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opened = s.last
	for i := range s.runs {
		s.runs[i].Last, s.runs[i].Sent = min(s.runs[i].Last, s.last), nil
	}
}

// Clone returns a new Stream with the same contents, as if a repair had rebuilt the stream.
func (s *Stream) Clone() *Stream {
	c := NewStream(0)
	s.mu.Lock()
	defer s.mu.Unlock()
	c.uid, c.Msgs, c.first, c.last, c.runs = s.uid, maps.Clone(s.Msgs), s.first, s.last, slices.Clone(s.runs)
	return c
}

// Opened implements [export.Source].
func (s *Stream) Opened() uint64 { return s.opened }

// Runs implements [export.Source].
func (s *Stream) Runs() []export.Run {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.runs)
}

// NoteRuns implements [export.Source].
func (s *Stream) NoteRuns(list ...export.Run) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range list {
		s.runs = slices.DeleteFunc(s.runs, func(had export.Run) bool { return had.Incarnation == r.Incarnation })
		s.runs = append(s.runs, r)
	}
	return nil
}

// Sources holds the streams of an edge, keyed by account and name.
type Sources struct {
	mu       sync.Mutex
	streams  map[string]*Stream
	repaired string // label of the stream that is being repaired
	watchers []func()
}

// NewSources returns sources with one stream.
func NewSources(name string, s *Stream) *Sources {
	return &Sources{streams: map[string]*Stream{name: s}}
}

// Repairing reports whether Repair has marked the stream.
func (m *Sources) Repairing(account, name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return accounts.Label(account, name) == m.repaired
}

// Repair marks one stream as being repaired, or none if name is empty.
func (m *Sources) Repair(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.repaired = name
}

// Stream implements [export.Sources].
func (m *Sources) Stream(account, name string) (export.Source, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s, ok := m.streams[accounts.Label(account, name)]
	return s, ok
}

// Set adds or replaces a stream, or deletes it if s is nil.
func (m *Sources) Set(name string, s *Stream) {
	m.mu.Lock()
	if s == nil {
		delete(m.streams, name)
	} else {
		m.streams[name] = s
	}
	ws := m.watchers
	m.mu.Unlock()
	for _, fn := range ws {
		fn()
	}
}

// WatchStreams implements [export.Sources].
func (m *Sources) WatchStreams(fn func()) func() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.watchers = append(m.watchers, fn)
	return func() {}
}

// Exports creates n streams named S0, S1 and so on, each with msgs messages of size bytes. It
// returns exports of them to the hub streams PLANTS0, PLANTS1 and so on.
func (m *Sources) Exports(n, msgs, size int) []transfer.Export {
	var out []transfer.Export
	rnd := rand.NewChaCha8([32]byte{1})
	for i := range n {
		name := fmt.Sprint("S", i)
		s := NewStream(byte(i))
		s.uid[1], s.uid[2] = byte(i>>8), 1
		for range msgs {
			d := make([]byte, size)
			_, _ = rnd.Read(d) // never fails
			s.Add(d)
		}
		m.Set(name, s)
		out = append(out, transfer.Export{Stream: name, To: "PLANT" + name})
	}
	return out
}

// States is a store of export states. Lock it to change its fields while it is in use.
type States struct {
	sync.Mutex
	Values   map[string][]byte
	PutError error // returned by Put

	GetError   error // returned by Get
	FailedPuts int   // number of calls of Put that failed
}

// NewStates returns an empty store.
func NewStates() *States { return &States{Values: map[string][]byte{}} }

// Get implements [export.StateStore].
func (m *States) Get(key string) ([]byte, error) {
	m.Lock()
	defer m.Unlock()
	return bytes.Clone(m.Values[key]), m.GetError
}

// Put implements [export.StateStore].
func (m *States) Put(key string, v []byte) error {
	m.Lock()
	defer m.Unlock()
	if m.PutError != nil {
		m.FailedPuts++
		return m.PutError
	}
	m.Values[key] = v
	return nil
}

// Copy returns a backup of Values.
func (m *States) Copy() map[string][]byte {
	m.Lock()
	defer m.Unlock()
	c := map[string][]byte{}
	maps.Copy(c, m.Values)
	return c
}

// Device returns a new device key.
func Device(t testing.TB) nkeys.KeyPair {
	t.Helper()
	kp, err := nkeys.CreateUser(nkeys.AlgEd25519)
	if err != nil {
		t.Fatal(err)
	}
	return kp
}
