package erasure

import (
	"encoding/binary"
	"fmt"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// Key is the key under which a stream's store saves its List. The value holds the sequences in
// ascending order, each as a uvarint of its difference from the previous one.
const Key = "erase"

// List holds a stream's deleted messages that still have to be overwritten on disk, in the order of
// deletion. The stream's lock guards it.
type List struct {
	// Lasting makes the store keep Key, with an empty value, after the list becomes empty. That
	// shows that the stream has erased messages before; see [List.Repeat].
	Lasting bool

	used  bool // the list has had at least one entry at some time
	msgs  []message
	wiped int  // 1 if msgs[0] is already erased from the stream's file, and remains only until it and all earlier entries are erased from the log; else 0
	dirty bool // the list has changed since the last checkpoint

	progress        Progress
	progressUnsaved bool
}

type message struct {
	seq uint64
	at  storage.LSN // the LSN of the message's deletion, or a later LSN; only log records before it can contain the message
}

// Apply takes note of the deletion c, which has the LSN at. removed says whether it has removed a message.
func (l *List) Apply(c command.Deletion, removed bool, at storage.LSN) {
	switch c := c.(type) {
	case *command.DeleteMsg:
		if c.Erase && removed {
			l.Add(c.Seq, at)
		}
	case *command.EraseRemoved:
		l.Add(msgstore.AllRemoved, at)
	case *command.ErasureDone:
		if l.progress.Decode(c.Progress) == nil {
			l.progressUnsaved = true
		}
	}
}

// Progress returns the stream's latest record of progress, or zero.
func (l *List) Progress() Progress { return l.progress }

// RestoreProgress loads the value that a checkpoint has saved under KeyProgress.
func (l *List) RestoreProgress(value []byte) error { return l.progress.Decode(value) }

// Add adds a message that was deleted by the log record with the LSN at.
func (l *List) Add(seq uint64, at storage.LSN) {
	l.msgs, l.dirty, l.used = append(l.msgs, message{seq, at}), true, true
}

// Repeat requests that the log be overwritten again, through the LSN at. It does so only if the
// list is empty now but has had an entry before. Only a list with Lasting set remembers that after
// it is reloaded. Repeat reports whether it has changed the list.
func (l *List) Repeat(at storage.LSN) bool {
	if !l.used || len(l.msgs) > 0 {
		return false
	}
	l.Add(msgstore.AllRemoved, at)
	return true
}

// Len returns the number of entries.
func (l *List) Len() int { return len(l.msgs) }

// InFile returns the sequences that still have to be erased from the stream's file, in ascending
// order. It returns nil if there are none.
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

// Erased records that the first n messages have been erased from the stream's file. The log may
// still contain them. Erasing the log through the last of them covers the others too, so the list
// keeps only that last entry. This keeps the list short when the log cannot be erased for a long
// time.
func (l *List) Erased(n int) {
	l.msgs, l.wiped, l.dirty = slices.Clone(l.msgs[n-1:]), 1, true
}

// Logged is called when the log has been overwritten through the LSN upTo. It removes the entries
// whose messages are now gone from both the stream's file and the log, and reports whether there
// were any.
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

// Restore loads the list from value, which a checkpoint has saved under Key. at is the LSN of that
// checkpoint.
func (l *List) Restore(value []byte, at storage.LSN) error {
	l.used = true
	for seq := uint64(0); len(value) > 0; {
		d, n := binary.Uvarint(value)
		if n <= 0 {
			return fmt.Errorf("%w: the list of messages to erase", command.ErrMalformed)
		}
		seq, value = seq+d, value[n:]
		l.msgs = append(l.msgs, message{seq, at})
	}
	return nil
}

// Changes appends the list to kvs if it has changed since the last checkpoint.
func (l *List) Changes(kvs []storage.KV) []storage.KV {
	if l.progressUnsaved {
		kvs = append(kvs, storage.KV{Key: KeyProgress, Value: l.progress.Encode()})
	}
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

// Saved records that the next checkpoint includes the current list.
func (l *List) Saved() { l.dirty, l.progressUnsaved = false, false }

// Touch marks the list as changed, so that the next checkpoint writes it.
func (l *List) Touch() { l.dirty, l.progressUnsaved = true, l.progress != Progress{} }

// Settled reports whether the list is empty and a checkpoint has recorded that.
func (l *List) Settled() bool { return len(l.msgs) == 0 && !l.dirty }
