package replica

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"hash"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// Digest hashes the messages, configuration, logged consumers and positions as of one record.
// Records are applied meanwhile. If they remove unread messages, a second pass makes them wait.
func Digest(r *Replica) (at storage.LSN, sum [32]byte, err error) {
	r.mu.Lock()
	d := newDigest(r)
	r.mu.Unlock()
	if err := d.addMessages(r.Store); err != nil || d.left == 0 {
		return d.at, [32]byte(d.hash.Sum(nil)), err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	d = newDigest(r)
	err = d.addMessages(r.Store)
	return d.at, [32]byte(d.hash.Sum(nil)), err
}

type digest struct {
	hash  hash.Hash
	buf   []byte
	at    storage.LSN
	state storage.State
	left  uint64 // messages of state that are not hashed
}

// newDigest hashes everything but the messages. The caller holds the lock.
func newDigest(r *Replica) *digest {
	st := r.Store.State()
	d := &digest{hash: sha256.New(), at: r.applied, state: st, left: st.Msgs}
	d.numbers(st.Msgs, st.Bytes, st.First, st.Last)
	cfg, _ := json.Marshal(r.Machine.Config()) // strings and numbers
	d.fields(cfg)
	for _, name := range r.Consumers.Names() {
		if c := r.Consumers.Get(name); c.logged {
			d.fields(c.Machine.Clone().Snapshot()) // the original stays dirty
		}
	}
	var positions [][]byte
	r.Machine.Positions(func(edge string, uid [16]byte, p *command.Position) {
		b := p.AppendTo(append([]byte(edge), uid[:]...))
		positions = append(positions, command.AppendReaches(b, r.Machine.Past(edge, uid)))
	})
	slices.SortFunc(positions, bytes.Compare)
	d.fields(positions...)
	return d
}

func (d *digest) addMessages(store storage.Store) error {
	if d.left == 0 {
		return nil
	}
	return store.Range(d.state.First, func(m storage.Message) bool {
		if m.Seq > d.state.Last {
			return false
		}
		d.left--
		d.numbers(m.Seq, uint64(m.Time))
		d.fields([]byte(m.Subject), m.Header, m.Data)
		return true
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
