package loss

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"petiole/storage"
)

// Prefix begins the keys under which a stream keeps which of its messages damage has taken. 16
// hexadecimal digits of the first sequence follow. The value is the JSON of a span.
const Prefix = "x/"

// MaxSpans is how many runs of lost messages a stream remembers: the oldest go first.
const MaxSpans = 4096

// span is a run of sequences whose messages were lost.
type span struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	Time  int64  `json:"time"` // when it was found, Unix ns
	// Until is the first sequence of the stream as of the checkpoint after it was found,
	// or what follows the span if that is higher. Limits have passed the place as soon as
	// the stream begins above it.
	Until uint64 `json:"until"`
}

// Messages are those that a stream has lost. The zero value has none.
type Messages struct {
	spans []span   // ascending
	dirty bool     // some are in no checkpoint
	gone  []string // keys that a checkpoint may have and that are to go
}

// Add notes lost sequences.
func (m *Messages) Add(s storage.Span, found time.Time) {
	m.spans = append(m.spans, span{First: s.First, Last: s.Last, Time: found.UnixNano()})
	slices.SortStableFunc(m.spans, func(a, b span) int { return cmp.Compare(a.First, b.First) })
	m.drop(len(m.spans) - MaxSpans)
	m.dirty = true
}

// Restore takes in a value that a store has kept. They come in order.
func (m *Messages) Restore(value []byte) error {
	var s span
	if err := json.Unmarshal(value, &s); err != nil || s.First == 0 || s.Last < s.First {
		return fmt.Errorf("%w: a note of lost messages: %q", storage.ErrCorrupt, value)
	}
	m.spans = append(m.spans, s)
	return nil
}

// drop forgets the first n spans. Their keys go with the next checkpoint.
func (m *Messages) drop(n int) {
	for ; n > 0; n-- {
		m.gone = append(m.gone, key(m.spans[0].First))
		m.spans = m.spans[1:]
	}
}

func key(first uint64) string { return fmt.Sprintf("%s%016x", Prefix, first) }

// Changes returns what no checkpoint has, for a stream that begins at first. Spans that limits
// have passed are dropped: there is nothing to tell of them any more. That the stream begins
// above a span is not enough, for that damage alone may have done.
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
	for _, s := range m.spans {
		if b, err := json.Marshal(&s); err == nil { // numbers
			kvs = append(kvs, storage.KV{Key: key(s.First), Value: b})
		}
	}
	return kvs
}

// Saved says that a checkpoint has what Changes returned last.
func (m *Messages) Saved() { m.dirty, m.gone = false, nil }

// Touch says that no checkpoint may have the lost messages.
func (m *Messages) Touch() { m.dirty = len(m.spans) > 0 }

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
