package replica

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
)

// messages returns the consumers' view of the store.
func (cs *Consumers) messages() storage.Store {
	if cs.m.Config().Retention != api.WorkQueuePolicy {
		return cs.store
	}
	return workQueueView{cs.store, cs.m}
}

// workQueueView hides the consumed messages that a work queue keeps only for an export.
type workQueueView struct {
	storage.Store
	m *stream.Machine
}

func (q workQueueView) Has(seq uint64) bool { return !q.m.Holds().Consumed(seq) && q.Store.Has(seq) }

func (q workQueueView) LoadNext(f storage.Filter, seq uint64) (storage.Message, error) {
	return q.unconsumed(q.Store.LoadNext, f, seq)
}

func (q workQueueView) TryNext(f storage.Filter, seq uint64) (storage.Message, error) {
	return q.unconsumed(q.Store.TryNext, f, seq)
}

func (q workQueueView) unconsumed(next func(storage.Filter, uint64) (storage.Message, error), f storage.Filter, seq uint64) (storage.Message, error) {
	for {
		msg, err := next(f, seq)
		if err != nil || !q.m.Holds().Consumed(msg.Seq) {
			return msg, err
		}
		seq = q.m.Holds().ConsumedIn(msg.Seq)[0].Last + 1
	}
}

func (q workQueueView) Range(seq uint64, fn func(storage.Message) bool) error {
	for more := true; more; {
		more = false
		err := q.Store.Range(seq, func(m storage.Message) bool {
			if q.m.Holds().Consumed(m.Seq) { // skip the whole range of consumed messages, which may be long
				seq, more = q.m.Holds().ConsumedIn(m.Seq)[0].Last+1, true
				return false
			}
			return fn(m)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (q workQueueView) NumPending(f storage.Filter, seq uint64) uint64 {
	return q.withoutConsumed(f, seq, q.Store.NumPending(f, seq))
}

// WithoutConsumed turns n, the store's result of NumPending, into the number that consumers see.
func (cs *Consumers) WithoutConsumed(f storage.Filter, seq, n uint64) uint64 {
	return workQueueView{cs.store, cs.m}.withoutConsumed(f, seq, n)
}

func (q workQueueView) withoutConsumed(f storage.Filter, seq, n uint64) uint64 {
	consumed := q.m.Holds().ConsumedIn(seq) // this list can be long: it has up to one range for every two messages
	if len(consumed) > 0 && consumed[0].First < seq {
		n += q.Store.NumIn(f, []storage.Span{{First: consumed[0].First, Last: seq - 1}})
	}
	return n - min(n, q.Store.NumIn(f, consumed))
}
