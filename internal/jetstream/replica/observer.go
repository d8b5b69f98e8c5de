package replica

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
)

// Observer is notified of a replica's changes, and updates the consumers that serve clients. It
// cannot influence the effect of a record. All methods are called under the replica's lock.
type Observer interface {
	// These methods are called only while the stream has consumers.
	stream.Observer

	// ConsumerAdded must call [Consumer.Fork] to get the machine that serves the consumer's
	// clients. The three methods after it pass an update, a reset or a deletion to that machine,
	// once the command is applied.
	ConsumerAdded(c *Consumer)
	ConsumerUpdated(name string, cfg *api.ConsumerConfig)
	ConsumerReset(name string, cmd []byte) error
	ConsumerDeleted(name string)
	// ConsumerAdvanced is called after the consumer machine that follows the log has applied a
	// record or a purge.
	ConsumerAdvanced(logged *consumer.Machine)

	// Expired implements [consumer.Env.Expired] for the consumer machines that serve clients.
	Expired() func(*storage.Message) bool
}

// Attach sets the observer and reports the existing consumers to it.
func (cs *Consumers) Attach(o Observer) {
	cs.observer = o
	for _, c := range cs.byName {
		o.ConsumerAdded(c)
	}
}

// Detach removes the observer and drops the consumers whose state is not written to the log.
func (cs *Consumers) Detach() {
	cs.observer = nil
	for name, c := range cs.byName {
		c.sink.Sink = discard{}
		if !c.logged {
			cs.remove(name)
		}
	}
	cs.observe()
}

// observe makes the stream's state machine report stored and removed messages to cs, but only while
// there are consumers, or CountMatches is active.
func (cs *Consumers) observe() {
	cs.unseenFrom = 0
	if len(cs.byName) == 0 && cs.matches == nil {
		cs.m.Observe(nil)
		return
	}
	cs.m.Observe(cs)
}

// drives reports whether the replica itself notifies c.Machine of stored and removed messages. It
// does not for a consumer on the leader whose state is not written to the log. Such a consumer has
// only the machine that serves clients, and the observer notifies that one.
func (cs *Consumers) drives(c *Consumer) bool { return c.logged || cs.observer == nil }

// Appended notifies the consumers that the stream has stored a message.
func (cs *Consumers) Appended(seq uint64, subject string) {
	cs.matches.add(subject, 1)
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

// Removed notifies the consumers that the stream has removed a message.
func (cs *Consumers) Removed(seq uint64, subject string) {
	cs.matches.add(subject, -1)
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

// Purged notifies the consumers that the stream has removed an unspecified set of messages.
func (cs *Consumers) Purged() {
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

// RangeRemoving announces that the messages in span are about to be removed. Only the consumers
// that serve clients need this, to update their pending counts.
func (cs *Consumers) RangeRemoving(name string, span storage.Span) {
	cs.matches.rangeRemoving(cs.store, name, span)
	if cs.observer != nil {
		cs.observer.RangeRemoving(name, span)
	}
}

// RangeRemoved notifies the consumers that the messages in span have been removed.
func (cs *Consumers) RangeRemoved(name string, span storage.Span) {
	cs.matches.rangeRemoved(cs.store, name)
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

// Fork returns the machine that serves the consumer's clients. That machine sends its effects to
// out until Detach. If the consumer's state is written to the log, the machine is a clone of
// c.Machine, and runs ahead of it by the records that are not applied yet.
func (c *Consumer) Fork(out consumer.Sink) *consumer.Machine {
	c.sink.Sink = out
	if !c.logged {
		return c.Machine
	}
	return c.Machine.Clone()
}

// sink is shared by a consumer's two machines: the one that applies log records and the one that
// serves clients. It collects the acknowledgements that come from applied records, and forwards all
// other effects.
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

// discard is a consumer.Sink that drops all effects. It is used while this node does not serve the
// consumer's clients.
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
