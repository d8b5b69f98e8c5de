package service

import (
	"bytes"
	"slices"
	"sync"

	"petiole/internal/nats/broker"
	"petiole/storage"
)

// maxOutbox limits the bytes of deliveries that wait for their log record. At the limit the
// consumer stops delivering.
const maxOutbox = 8 << 20

// outbox holds back a consumer's deliveries until the log record of these deliveries is applied.
// Everything that the consumer sends later queues after them, so clients see the usual order. The
// outbox outlives the service, because a former leader may still learn that the record has
// committed. If both locks are needed, take the replica's before the outbox's.
type outbox struct {
	pull bool // the consumer is a pull consumer

	mu      sync.Mutex
	pub     *broker.Publisher
	batches []*outboxBatch // oldest first
	bytes   int
}

// outboxBatch holds the outgoing messages that may be sent only after one particular log record is
// applied.
type outboxBatch struct {
	msgs             []outboxMsg
	settled, applied bool
}

// outboxMsg is an outgoing message that is held back. It is a delivery, or a status message if msg
// has no subject.
type outboxMsg struct {
	to    string
	reply []byte
	msg   storage.Message
}

func (l *outboxMsg) size() int { return len(l.to) + len(l.reply) + int(l.msg.Size()) }

// open starts a new group of held-back messages, which wait for the consumer's next log record.
func (o *outbox) open() *outboxBatch {
	o.mu.Lock()
	defer o.mu.Unlock()
	p := new(outboxBatch)
	o.batches = append(o.batches, p)
	return p
}

// addDelivery queues a delivery if the outbox is not empty, and reports whether it did.
func (o *outbox) addDelivery(to string, reply []byte, m *storage.Message) bool {
	return o.add(outboxMsg{to, reply, *m})
}

// addStatus is like addDelivery, but queues a status message.
func (o *outbox) addStatus(to, reply string, header []byte) bool {
	return o.add(outboxMsg{to, []byte(reply), storage.Message{Header: header}})
}

func (o *outbox) add(l outboxMsg) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.batches) == 0 {
		return false
	}
	l.reply, l.msg.Header = bytes.Clone(l.reply), bytes.Clone(l.msg.Header) // the consumer reuses these buffers
	p := o.batches[len(o.batches)-1]
	p.msgs = append(p.msgs, l)
	o.bytes += l.size()
	return true
}

// full reports whether the consumer has to wait for the log. o may be nil.
func (o *outbox) full() bool {
	if o == nil {
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.bytes >= maxOutbox
}

// settle notes whether the log record for which p waits was applied or lost. It then releases all
// batches at the front of the queue whose outcome is known.
func (o *outbox) settle(p *outboxBatch, applied bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	p.settled, p.applied = true, applied
	n := 0
	for ; n < len(o.batches) && o.batches[n].settled; n++ {
		o.release(o.batches[n])
	}
	o.batches = slices.Delete(o.batches, 0, n)
	o.pub.Flush()
}

// release sends the messages of a batch whose record was applied. If the record was lost, it drops
// the messages and tells each pull request to retry.
func (o *outbox) release(p *outboxBatch) {
	notified := map[string]bool{}
	for i := range p.msgs {
		l := &p.msgs[i]
		o.bytes -= l.size()
		switch {
		case p.applied && l.msg.Subject != "":
			o.pub.Deliver(l.to, l.msg.Subject, l.reply, l.msg.Header, l.msg.Data)
		case p.applied:
			o.pub.Publish(l.to, string(l.reply), l.msg.Header, nil)
		case o.pull && !notified[l.to]:
			notified[l.to] = true
			o.pub.Publish(l.to, "", leadershipChange, nil)
		}
	}
}
