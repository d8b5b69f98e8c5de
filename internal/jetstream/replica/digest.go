package replica

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash"
	"math"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// Digest hashes the stream's messages, its configuration, its consumers' saved state and its export
// positions, all as of one record. The first attempt does not block new records. If these records
// remove messages that the attempt has not read yet, a second attempt runs under the lock.
func Digest(r *Replica) (at storage.LSN, sum [32]byte, err error) {
	r.mu.Lock()
	d := newDigest(r)
	r.mu.Unlock()
	if err := d.addMessages(r.Store, math.MaxInt64); err != nil || d.left == 0 {
		return d.at, [32]byte(d.hash.Sum(nil)), err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	d = newDigest(r)
	err = d.addMessages(r.Store, math.MaxInt64)
	return d.at, [32]byte(d.hash.Sum(nil)), err
}

// ErrOvertaken reports that new records removed messages before the digest read them.
var ErrOvertaken = errors.New("messages were removed before the digest had read them")

const (
	// headStart is roughly how many bytes of messages BeginDigest hashes before it returns. It
	// hashes the oldest messages, because limits and work queues remove these first.
	headStart = 2 << 20
	// messageWeight is the fixed overhead in bytes that each message counts against headStart, in
	// addition to its size.
	messageWeight = 64
)

// BeginDigest starts a [Digest] of the current state. Call it between two records. finish reads the
// remaining messages and never blocks new records.
func BeginDigest(r *Replica) (finish func() (storage.LSN, [32]byte, error)) {
	r.mu.Lock()
	d := newDigest(r)
	r.mu.Unlock()
	err := d.addMessages(r.Store, headStart)
	return func() (storage.LSN, [32]byte, error) {
		if err == nil {
			err = d.addMessages(r.Store, math.MaxInt64)
		}
		if err == nil && d.left > 0 {
			err = ErrOvertaken
		}
		return d.at, [32]byte(d.hash.Sum(nil)), err
	}
}

type digest struct {
	hash  hash.Hash
	buf   []byte
	at    storage.LSN
	state storage.State
	left  uint64 // number of messages not hashed yet
	next  uint64 // next sequence to hash
}

// newDigest hashes everything but the messages. The caller holds the lock.
func newDigest(r *Replica) *digest {
	st := r.Store.State()
	d := &digest{hash: sha256.New(), at: r.applied, state: st, left: st.Msgs, next: st.First}
	d.numbers(st.Msgs, st.Bytes, st.First, st.Last)
	cfg, _ := json.Marshal(r.Machine.Config()) // cannot fail for strings and numbers
	d.fields(cfg)
	for _, name := range r.Consumers.Names() {
		if c := r.Consumers.Get(name); c.logged {
			d.fields(c.Machine.Clone().Snapshot()) // clone, because Snapshot clears the dirty flag
		}
	}
	var positions [][]byte
	r.Machine.Positions(func(edge string, uid [16]byte, p *command.Position) {
		b := p.AppendTo(append([]byte(edge), uid[:]...))
		positions = append(positions, command.AppendIncarnationEnds(b, r.Machine.Past(edge, uid)))
	})
	for key, p := range r.Machine.Copies().Positions() {
		positions = append(positions, p.AppendTo([]byte(key)))
	}
	slices.SortFunc(positions, bytes.Compare)
	d.fields(positions...)
	if r.Sessions != nil {
		d.fields(r.Sessions.Snapshot())
	}
	return d
}

// addMessages hashes the next messages until their total size, including messageWeight for each,
// reaches weight.
func (d *digest) addMessages(store storage.Store, weight int64) error {
	if d.left == 0 {
		return nil
	}
	return store.Range(d.next, func(m storage.Message) bool {
		if m.Seq > d.state.Last {
			return false
		}
		d.left, d.next = d.left-1, m.Seq+1
		d.numbers(m.Seq, uint64(m.Time))
		d.fields([]byte(m.Subject), m.Header, m.Data)
		weight -= int64(messageWeight + len(m.Subject) + len(m.Header) + len(m.Data))
		return weight > 0
	})
}

func (d *digest) numbers(list ...uint64) {
	d.buf = d.buf[:0]
	for _, n := range list {
		d.buf = binary.AppendUvarint(d.buf, n)
	}
	d.hash.Write(d.buf)
}

func (d *digest) fields(list ...[]byte) {
	for _, b := range list {
		d.numbers(uint64(len(b)))
		d.hash.Write(b)
	}
}
