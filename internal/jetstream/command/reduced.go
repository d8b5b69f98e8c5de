package command

import (
	"encoding/binary"

	"petiole/storage"
)

// KindReduced is the kind of [Reduced]. Only an edge's derived streams have such records.
const KindReduced Kind = 111

// MaxReducedMsgs is the highest number of messages in a [Reduced].
const MaxReducedMsgs = 1 << 14

// Reduced stores the results of an export's rule and the changes to its reducer's state, atomically.
type Reduced struct {
	Time int64 // the proposer's wall clock, Unix nanoseconds
	// Step numbers the stream's Reduced records. It makes a repeated record harmless, and shows a
	// lost one.
	Step  uint64
	Reset bool              // remove the whole state first
	Msgs  []storage.Message // without sequences
	State []storage.KV      // opaque to the stream; an empty value deletes its key
}

// AppendTo appends the record to dst.
func (c *Reduced) AppendTo(dst []byte) []byte {
	var reset uint64
	if c.Reset {
		reset = 1
	}
	dst = appendUints(append(dst, byte(KindReduced)), uint64(len(c.Msgs)))
	dst = appendUints(binary.AppendVarint(dst, c.Time), c.Step, reset)
	for i := range c.Msgs {
		m := &c.Msgs[i]
		dst = binary.AppendVarint(dst, m.Time)
		dst = appendBytes(appendBytes(appendBytes(dst, m.Subject), m.Header), m.Data)
	}
	dst = appendUints(dst, uint64(len(c.State)))
	for _, kv := range c.State {
		dst = appendBytes(appendBytes(dst, kv.Key), kv.Value)
	}
	return dst
}

// Decode reads a record; headers, data and values alias b.
func (c *Reduced) Decode(b []byte) error {
	r := newReader(b, KindReduced)
	n := r.Uint()
	*c = Reduced{Time: r.Int(), Step: r.Uint(), Reset: r.Uint() != 0}
	if n > MaxReducedMsgs {
		return malformed(KindReduced)
	}
	for ; n > 0 && !r.Failed(); n-- {
		m := storage.Message{Time: r.Int(), Subject: r.Text(), Header: r.Bytes(), Data: r.Bytes()}
		if len(m.Header) == 0 {
			m.Header = nil
		}
		c.Msgs = append(c.Msgs, m)
	}
	for n = r.Uint(); n > 0 && !r.Failed(); n-- {
		c.State = append(c.State, storage.KV{Key: r.Text(), Value: r.Bytes()})
	}
	return checkEnd(&r, KindReduced)
}
