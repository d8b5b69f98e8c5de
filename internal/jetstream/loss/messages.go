package loss

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"petiole/storage"
)

// Prefix starts the store keys under which a stream records the messages that it has lost to
// damage. Each key ends with the first sequence of a lost range, as 16 hexadecimal digits. The
// value is that range (a span) as JSON.
const Prefix = "x/"

// KeyTotal is the store key of a stream's [Total], as JSON.
const KeyTotal = "damaged"

// MaxSpans is the number of spans of lost messages that a stream keeps. The oldest are dropped
// first.
const MaxSpans = 4096

// span is a range of sequences whose messages were lost.
type span struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	Time  int64  `json:"time"` // when the loss was found, Unix ns
	// Until decides when this range of lost messages is forgotten. Once the stream's first sequence
	// is above Until, the stream's limits would have removed the lost messages anyway. Until is the
	// stream's first sequence at the first checkpoint after the loss was found, or Last+1 if that
	// is higher.
	Until uint64 `json:"until"`
	// Uncounted is set if [Total] does not include the range yet; see [Salvaged].
	Uncounted bool `json:"uncounted,omitempty"`
}

// Total counts the stored messages that a stream has ever lost. Unlike the spans, it is never
// forgotten. It omits the sequences that were skipped for lost log records, which are an estimate.
type Total struct {
	Msgs uint64 `json:"msgs"`
	Time int64  `json:"time"` // when the latest loss was found, Unix ns
}

func (t *Total) add(msgs uint64, found int64) { t.Msgs, t.Time = t.Msgs+msgs, max(t.Time, found) }

// Salvaged returns the entries that record a loss in the file of a stream that is not open.
func Salvaged(lost []storage.Span, found time.Time) (kvs []storage.KV) {
	for _, s := range lost {
		b, _ := json.Marshal(span{First: s.First, Last: s.Last, Time: found.UnixNano(), Uncounted: true}) // cannot fail: only numbers
		kvs = append(kvs, storage.KV{Key: key(s.First), Value: b})
	}
	return kvs
}

// Messages tracks the messages that a stream has lost. The zero value is empty.
type Messages struct {
	spans []span // the ranges of lost sequences, in ascending order
	total Total
	dirty bool     // the spans have changed since the last checkpoint
	gone  []string // keys of dropped spans, which the next checkpoint deletes
}

// Add records lost sequences.
func (m *Messages) Add(s storage.Span, found time.Time) {
	m.spans = append(m.spans, span{First: s.First, Last: s.Last, Time: found.UnixNano()})
	slices.SortStableFunc(m.spans, func(a, b span) int { return cmp.Compare(a.First, b.First) })
	m.drop(len(m.spans) - MaxSpans)
	m.dirty = true
}

// AddStored is Add for messages that the stream is known to have stored.
func (m *Messages) AddStored(s storage.Span, found time.Time) {
	m.Add(s, found)
	m.total.add(s.Len(), found.UnixNano())
}

// Inherit adds the total of the stream from whose backup this one is restored.
func (m *Messages) Inherit(t Total) {
	m.total.add(t.Msgs, t.Time)
	m.dirty = true
}

// Total returns how many stored messages the stream has lost.
func (m *Messages) Total() Total { return m.total }

// RestoreTotal adds the value of KeyTotal.
func (m *Messages) RestoreTotal(value []byte) error {
	var t Total
	if err := json.Unmarshal(value, &t); err != nil {
		return fmt.Errorf("%w: an invalid count of lost messages: %q", storage.ErrCorrupt, value)
	}
	m.total.add(t.Msgs, t.Time)
	return nil
}

// Restore adds a range of lost messages that was saved in the stream's store. Call it in the order
// of the saved keys.
func (m *Messages) Restore(value []byte) error {
	var s span
	if err := json.Unmarshal(value, &s); err != nil || s.First == 0 || s.Last < s.First {
		return fmt.Errorf("%w: an invalid range of lost messages: %q", storage.ErrCorrupt, value)
	}
	if s.Uncounted {
		m.total.add(s.Last-s.First+1, s.Time)
		s.Uncounted, m.dirty = false, true
	}
	m.spans = append(m.spans, s)
	return nil
}

// drop removes the first n spans. The next checkpoint deletes their keys.
func (m *Messages) drop(n int) {
	for ; n > 0; n-- {
		m.gone = append(m.gone, key(m.spans[0].First))
		m.spans = m.spans[1:]
	}
}

func key(first uint64) string { return fmt.Sprintf("%s%016x", Prefix, first) }

// Changes returns the key-value pairs that the next checkpoint has to write. first is the stream's
// first sequence. Changes also forgets the lost ranges that the stream's limits would have removed
// by now. A range is not forgotten merely because first lies after it: the loss itself may have
// moved first there.
func (m *Messages) Changes(first uint64) (kvs []storage.KV) {
	passed := 0
	for i := range m.spans {
		s := &m.spans[i]
		if s.Until == 0 {
			s.Until = max(s.Last+1, first)
		}
		if i == passed && s.Until < first {
			passed++
		}
	}
	m.drop(passed)
	for _, k := range m.gone {
		kvs = append(kvs, storage.KV{Key: k})
	}
	if !m.dirty {
		return kvs
	}
	if m.total.Msgs > 0 {
		b, _ := json.Marshal(&m.total) // cannot fail: only numbers
		kvs = append(kvs, storage.KV{Key: KeyTotal, Value: b})
	}
	for _, s := range m.spans {
		if b, err := json.Marshal(&s); err == nil { // cannot fail: only numbers
			kvs = append(kvs, storage.KV{Key: key(s.First), Value: b})
		}
	}
	return kvs
}

// Saved records that a checkpoint includes the last result of Changes.
func (m *Messages) Saved() { m.dirty, m.gone = false, nil }

// Touch makes the next checkpoint write all spans.
func (m *Messages) Touch() { m.dirty = len(m.spans) > 0 || m.total.Msgs > 0 }

// From returns the lost sequences at or after from, ascending.
func (m *Messages) From(from uint64) []storage.Span {
	var spans []storage.Span
	for _, s := range m.spans {
		if s.Last >= from {
			spans = append(spans, storage.Span{First: max(s.First, from), Last: s.Last})
		}
	}
	return spans
}
