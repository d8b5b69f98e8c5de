package erasure

import (
	"encoding/binary"
	"fmt"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// Key is the key of a List in a store's keyed state: of the sequences, ascending, as
// uvarints the distance from the one before.
const Key = "erase"

// List has a stream's deleted messages whose text files may still have, in the order of
// their deletion. It is guarded by the stream's lock.
type List struct {
	// Lasting keeps Key, with an empty value, after the last message. See [List.Repeat].
	Lasting bool

	used  bool // it has had a message
	msgs  []message
	wiped int  // 1 if the stream's file has no more of the first, which stands for those before
	dirty bool // no checkpoint has them as they are
}

type message struct {
	seq uint64
	at  storage.LSN // the record of the deletion, or a later one: what has the text is older
}

// Add adds a message that the record at an LSN has deleted.
func (l *List) Add(seq uint64, at storage.LSN) {
	l.msgs, l.dirty, l.used = append(l.msgs, message{seq, at}), true, true
}

// Repeat has the log erased through at, if a lasting list has ever had a message. It reports
// whether the list has changed.
func (l *List) Repeat(at storage.LSN) bool {
	if !l.used || len(l.msgs) > 0 {
		return false
	}
	l.Add(0, at) // no message has this sequence
	return true
}

// Len returns how many messages there are.
func (l *List) Len() int { return len(l.msgs) }

// InFile returns the sequences to erase from the stream's file, ascending; none if it has
// nothing of any of them.
func (l *List) InFile() []uint64 {
	if len(l.msgs) == l.wiped {
		return nil
	}
	return l.seqs()
}

func (l *List) seqs() []uint64 {
	seqs := make([]uint64, len(l.msgs))
	for i, m := range l.msgs {
		seqs[i] = m.seq
	}
	slices.Sort(seqs)
	return seqs
}

// Erased notes that the stream's file has nothing of the first n any more. The log may have,
// up to the last of them. That one is enough to know: it may take long until others can do
// without the log.
func (l *List) Erased(n int) {
	l.msgs, l.wiped, l.dirty = slices.Clone(l.msgs[n-1:]), 1, true
}

// Logged takes out what neither the file nor the log up to a record has. It reports whether
// there was any.
func (l *List) Logged(upTo storage.LSN) bool {
	n := 0
	for n < l.wiped && l.msgs[n].at <= upTo {
		n++
	}
	if n == 0 {
		return false
	}
	l.msgs, l.wiped, l.dirty = slices.Clone(l.msgs[n:]), l.wiped-n, true
	return true
}

// Restore reads the value of Key from a checkpoint that reflects the records up to at.
func (l *List) Restore(value []byte, at storage.LSN) error {
	l.used = true
	for seq := uint64(0); len(value) > 0; {
		d, n := binary.Uvarint(value)
		if n <= 0 {
			return fmt.Errorf("%w: which messages are to be erased", command.ErrMalformed)
		}
		seq, value = seq+d, value[n:]
		l.msgs = append(l.msgs, message{seq, at})
	}
	return nil
}

// Changes adds the list to what is to be checkpointed, if no checkpoint has it as it is.
func (l *List) Changes(kvs []storage.KV) []storage.KV {
	if !l.dirty {
		return kvs
	}
	kv := storage.KV{Key: Key}
	if l.Lasting && l.used {
		kv.Value = []byte{}
	}
	last := uint64(0)
	for _, seq := range l.seqs() {
		kv.Value = binary.AppendUvarint(kv.Value, seq-last)
		last = seq
	}
	return append(kvs, kv)
}

// Saved notes that the next checkpoint has the list as it is, Touch that none has.
func (l *List) Saved() { l.dirty = false }

// Touch undoes Saved.
func (l *List) Touch() { l.dirty = true }

// Settled reports whether nothing is left to erase, and a checkpoint knows.
func (l *List) Settled() bool { return len(l.msgs) == 0 && !l.dirty }
