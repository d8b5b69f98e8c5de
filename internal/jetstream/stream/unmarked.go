package stream

import (
	"encoding/json"
	"errors"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// Unmarked counts the keys and objects that a bucket has removed without a delete marker. An export
// carries only messages, so the hub keeps them. The count is not saved.
type Unmarked struct {
	Keys uint64 // an upper bound
	// At identifies the latest such removal. It rises with each one, and is the same in a replay.
	At uint64
}

// maxExamined limits how many expiring messages one record reads to count keys. The others all count.
const maxExamined = 64

// Unmarked returns the count for the export to the hub's stream to.
func (m *Machine) Unmarked(to string) Unmarked {
	if h := m.holds.find(to); h != nil && len(h.Subjects) > 0 {
		return h.unmarked
	}
	return m.unmarked
}

// gone returns the number of used sequences that have no message.
func (m *Machine) gone() uint64 {
	st := m.store.State()
	return st.Last - st.Msgs
}

// countUnmarked counts n keys for each export that may select the pattern.
func (m *Machine) countUnmarked(pattern string, n, at uint64) {
	if n == 0 {
		return
	}
	m.unmarked = Unmarked{m.unmarked.Keys + n, at}
	for i := range m.holds.list {
		if h := &m.holds.list[i]; subject.AnyOverlap(h.Subjects, []string{pattern}) {
			h.unmarked = Unmarked{h.unmarked.Keys + n, at}
		}
	}
}

// removingKey is called before the last message of a key is removed. A marker does not count, nor
// does a message with a TTL of its own, which expires at the hub too.
func (m *Machine) removingKey(last *storage.Message) {
	op, _ := wire.HeaderValue(last.Header, headerKVOp)
	if string(op) == "DEL" || isMarker(last.Header) || m.cfg.AllowMsgTTL && headerTTL(last.Header) > 0 {
		return
	}
	var o api.Object
	if subject.Matches("$O.*.M.>", last.Subject) && json.Unmarshal(last.Data, &o) == nil && o.Deleted {
		return
	}
	m.countUnmarked(last.Subject, 1, m.gone()+1)
}

// expiringKeys is called before max_age removes all messages below a sequence.
func (m *Machine) expiringKeys(below uint64) {
	keys := m.cfg.Bucket()
	if keys == "" {
		return
	}
	var f storage.Filter
	if strings.HasPrefix(keys, "$O.") {
		f.Patterns = []string{keys + "M.>"}
	}
	seq := m.store.State().First
	for range maxExamined {
		msg, err := m.store.LoadNext(f, seq)
		if errors.Is(err, storage.ErrEOF) || err == nil && msg.Seq >= below {
			return
		} else if err != nil {
			break
		}
		if s, _ := m.store.Subject(msg.Subject); s.Last == msg.Seq {
			m.removingKey(&msg)
		}
		seq = msg.Seq + 1
	}
	if seq < below {
		m.countUnmarked(keys+">", m.store.NumIn(f, []storage.Span{{First: seq, Last: below - 1}}), m.gone()+1)
	}
}
