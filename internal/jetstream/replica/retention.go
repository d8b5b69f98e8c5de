package replica

import (
	"encoding/binary"
	"fmt"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// An interest stream removes messages that no consumer needs. Deleting a consumer can leave
// millions of such messages, and each has to be read. So the deletion only starts a scan, called a
// sweep, and each following Sweep record examines the next few messages. Checkpoints save the
// progress. A consumer created during the sweep keeps the messages that still exist.

// keySweep is the key under which the progress of an unfinished scan for unneeded messages is
// saved. Its value is two uvarints: next and last.
const keySweep = "sweep"

// sweep is the progress of a scan for messages that no consumer needs: the range of sequences left
// to examine. last is 0 if no scan is running.
type sweep struct {
	next, last uint64
	dirty      bool // changed since the last checkpoint
}

func (w *sweep) set(next, last uint64) {
	if w.next != next || w.last != last {
		w.next, w.last, w.dirty = next, last, true
	}
}

func (w *sweep) restore(value []byte) error {
	next, n := binary.Uvarint(value)
	last, k := binary.Uvarint(value[max(n, 0):])
	if n <= 0 || k <= 0 {
		return fmt.Errorf("%w: progress of a sweep", command.ErrMalformed)
	}
	w.next, w.last = next, last
	return nil
}

func (w *sweep) changes(kvs []storage.KV) []storage.KV {
	if !w.dirty {
		return kvs
	}
	kv := storage.KV{Key: keySweep}
	if w.last != 0 {
		kv.Value = binary.AppendUvarint(binary.AppendUvarint(nil, w.next), w.last)
	}
	return append(kvs, kv)
}

// Sweeping reports whether a scan for messages that no consumer needs is unfinished, and the next
// sequence that it examines.
func (cs *Consumers) Sweeping() (next uint64, ok bool) { return cs.sweep.next, cs.sweep.last != 0 }

// loseInterest starts removing the messages that no consumer needs any more, after a consumer's
// filter was changed or the consumer was reset.
func (cs *Consumers) loseInterest() error {
	if !cs.m.DropsUnneeded() { // older versions did not remove messages here, and their records must replay the same way
		return nil
	}
	return cs.beginSweep()
}

// beginSweep starts removing messages that no remaining consumer needs.
func (cs *Consumers) beginSweep() error {
	st := cs.store.State()
	switch {
	case cs.m.Config().Retention != api.InterestPolicy && !cs.m.Holds().Outbox():
		return nil
	case len(cs.byName) == 0 && len(cs.m.Holds().List()) == 0: // no consumer or export needs any message
		cs.sweep.set(0, 0)
		return cs.m.RemoveAll()
	case st.Msgs == 0:
		cs.sweep.set(0, 0)
		return nil
	}
	cs.sweep.set(st.First, st.Last)
	return nil
}

// release starts removing the messages in span, which an export no longer needs, unless a consumer
// still needs them.
func (cs *Consumers) release(span storage.Span) error {
	if span.First > span.Last || cs.m.Config().Retention == api.LimitsPolicy {
		return nil
	}
	if w := &cs.sweep; w.last != 0 {
		span = storage.Span{First: min(span.First, w.next), Last: max(span.Last, w.last)}
	}
	cs.sweep.set(span.First, span.Last)
	return cs.sweepSlice(uint64(cs.env.SweepSlice))
}

// sweepSlice examines up to n messages and removes the unneeded ones.
func (cs *Consumers) sweepSlice(n uint64) error {
	w := &cs.sweep
	if w.last == 0 || n == 0 {
		return nil
	}
	if cs.m.Config().Retention == api.LimitsPolicy { // the stream was switched to limits retention during the scan, so consumers no longer decide what stays
		w.set(0, 0)
		return nil
	}
	next := w.last + 1
	var seqs []uint64
	err := storage.RangeIntact(cs.store, w.next, func(m storage.Message) bool {
		if m.Seq > w.last {
			return false
		}
		if n == 0 {
			next = m.Seq
			return false
		}
		n--
		if cs.done(m.Seq, m.Subject) {
			seqs = append(seqs, m.Seq)
		}
		return true
	})
	if err != nil {
		return fmt.Errorf("looking for messages that no consumer needs: %w", err)
	}
	for _, seq := range seqs {
		if err := cs.m.Acked(seq); err != nil {
			return err
		}
	}
	if next > w.last {
		w.set(0, 0)
	} else {
		w.set(next, w.last)
	}
	return nil
}

// needed reports whether any consumer needs a message.
func (cs *Consumers) needed(seq uint64, subject string) bool {
	for _, c := range cs.byName {
		if c.Machine.NeedsAck(seq, subject) {
			return true
		}
	}
	return false
}

// awaited reports whether a consumer needs a message of a work queue whose messages count as
// consumed once they are exported. Unlike needed, it ignores the in-memory consumers of a file
// stream, because a replay would not have them and must decide the same way.
func (cs *Consumers) awaited(seq uint64, subject string) bool {
	replayed := cs.m.Config().Storage == api.FileStorage
	for _, c := range cs.byName {
		if (!replayed || !c.Machine.Config().InMemory()) && c.Machine.NeedsAck(seq, subject) {
			return true
		}
	}
	return false
}

// done reports whether all consumers are done with a message.
func (cs *Consumers) done(seq uint64, subject string) bool {
	if cs.m.Config().Retention == api.WorkQueuePolicy {
		return cs.m.Holds().Consumed(seq) || cs.m.Holds().Sent(seq, subject) && !cs.awaited(seq, subject)
	}
	return !cs.needed(seq, subject)
}

// Unwanted reports whether a message that one consumer has acknowledged should now be removed from
// the stream.
func (cs *Consumers) Unwanted(seq uint64) bool {
	if cs.m.Config().Retention == api.WorkQueuePolicy {
		return true // a work queue has one consumer for each message
	}
	msg, err := cs.store.Load(seq)
	if err != nil {
		return false
	}
	return cs.m.Config().Retention != api.InterestPolicy || !cs.needed(seq, msg.Subject)
}

// dropsAfterStore reports whether an interest stream stores every message first and then removes
// the unneeded ones. It does so only under version 1 of the replay rules.
func (cs *Consumers) dropsAfterStore() bool {
	return !cs.m.DropsUnneeded() && cs.m.Config().Retention == api.InterestPolicy
}

// dropUnwanted removes the unwanted messages from first through last.
func (cs *Consumers) dropUnwanted(first, last uint64) error {
	for seq := first; first <= seq && seq <= last; seq++ { // the condition first <= seq ends the loop if seq wraps around
		if !cs.Unwanted(seq) {
			continue
		}
		if err := cs.m.Acked(seq); err != nil {
			return err
		}
	}
	return nil
}
