package replica

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
)

// Observer receives a replica's changes and keeps the live consumers current. It cannot influence
// the effect of a record. All methods are called under the replica's lock.
type Observer interface {
	// These methods are called only while the stream has consumers.
	stream.Observer

	// ConsumerAdded must call [Consumer.Fork]. The next three methods repeat a command on the live
	// machine.
	ConsumerAdded(c *Consumer)
	ConsumerUpdated(name string, cfg *api.ConsumerConfig)
	ConsumerReset(name string, cmd []byte) error
	ConsumerDeleted(name string)
	// ConsumerAdvanced is called after a logged machine has applied a record or a purge.
	ConsumerAdvanced(logged *consumer.Machine)

	// Expired implements [consumer.Env.Expired] for live machines.
	Expired() func(*storage.Message) bool
}

// Attach sets the observer and reports the existing consumers to it.
func (cs *Consumers) Attach(o Observer) {
	cs.observer = o
	for _, c := range cs.byName {
		o.ConsumerAdded(c)
	}
}

// Detach removes the observer and drops the unlogged consumers.
func (cs *Consumers) Detach() {
	cs.observer = nil
	for name, c := range cs.byName {
		c.sink.Sink, c.decides = discard{}, c.Machine
		if !c.logged {
			cs.remove(name)
		}
	}
	cs.observe()
}

// observe subscribes to the stream's machine while there are consumers or a backlog.
func (cs *Consumers) observe() {
	cs.unseenFrom = 0
	if len(cs.byName) == 0 && cs.backlog == nil {
		cs.m.Observe(nil)
		return
	}
	cs.m.Observe(cs)
}

// drives reports whether the replica updates c's machine itself. A served, unlogged consumer has
// only one machine, which the observer updates.
func (cs *Consumers) drives(c *Consumer) bool { return c.logged || cs.observer == nil }

// Appended is called by the stream's machine.
func (cs *Consumers) Appended(seq uint64, subject string) {
	if cs.backlog != nil {
		cs.backlog.Changed(subject)
	}
	if cs.unseenFrom == 0 {
		cs.unseenFrom = seq
	}
	if cs.observer != nil {
		cs.observer.Appended(seq, subject)
		return
	}
	for _, c := range cs.byName {
		c.Machine.MsgAppended(seq, subject)
	}
}

// Removed is called by the stream's machine.
func (cs *Consumers) Removed(seq uint64, subject string) {
	if cs.backlog != nil {
		cs.backlog.Changed(subject)
	}
	if cs.observer != nil {
		cs.observer.Removed(seq, subject)
	}
	if cs.unseenFrom != 0 && seq >= cs.unseenFrom {
		return
	}
	for _, c := range cs.byName {
		if cs.drives(c) {
			c.Machine.MsgRemoved(seq, subject)
		}
	}
}

// Purged is called by the stream's machine.
func (cs *Consumers) Purged() {
	if cs.backlog != nil {
		cs.backlog.Invalidate()
	}
	if cs.observer != nil {
		cs.observer.Purged()
	}
	for _, c := range cs.byName {
		if cs.drives(c) {
			c.Machine.MsgsPurged()
		}
		cs.advanced(c)
	}
}

// RangeRemoving is called by the stream's machine. Only live consumers count their backlog.
func (cs *Consumers) RangeRemoving(name string, span storage.Span) {
	if cs.backlog != nil {
		cs.backlog.RangeRemoving(cs.store, name, span)
	}
	if cs.observer != nil {
		cs.observer.RangeRemoving(name, span)
	}
}

// RangeRemoved is called by the stream's machine.
func (cs *Consumers) RangeRemoved(name string, span storage.Span) {
	if cs.observer != nil {
		cs.observer.RangeRemoved(name, span)
	}
	for _, c := range cs.byName {
		if cs.drives(c) {
			c.Machine.RangeRemoved(name, span)
		}
		cs.advanced(c)
	}
}

func (cs *Consumers) advanced(c *Consumer) {
	if c.logged && cs.observer != nil {
		cs.observer.ConsumerAdvanced(c.Machine)
	}
}

// Fork returns the consumer's live machine, which sends its effects to out until Detach. For a
// logged consumer it is a clone, which runs ahead of the log.
func (c *Consumer) Fork(out consumer.Sink) *consumer.Machine {
	c.sink.Sink = out
	if !c.logged {
		return c.Machine
	}
	fork := c.Machine.Clone()
	if !byTheLog {
		c.decides = fork
	}
	return fork
}

// sink is shared by a consumer's logged and live machines. It collects logged acknowledgements and
// forwards all other effects.
type sink struct {
	consumer.Sink
	acked *[]uint64
}

func (k *sink) Acked(seq uint64, logged bool) {
	if logged {
		*k.acked = append(*k.acked, seq)
		return
	}
	k.Sink.Acked(seq, false)
}

// discard is the sink of a consumer that is not served.
type discard struct{}

func (discard) Deliver(string, []byte, *storage.Message) {}
func (discard) Withhold()                                {}
func (discard) Status(string, string, []byte)            {}
func (discard) Record([]byte, string)                    {}
func (discard) Interest(string) bool                     { return false }
func (discard) Listens(string, string) bool              { return false }
func (discard) Congested(string) bool                    { return false }
func (discard) Advisory(string, *api.ConsumerAdvisory)   {}
func (discard) Acked(uint64, bool)                       {}
