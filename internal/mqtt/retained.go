package mqtt

import (
	"bytes"
	"slices"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/topic"
	"petiole/internal/nats/wire"
)

// This file stores retained messages, and sends them to new subscriptions.
//
// A message is proposed before it is routed. A subscription enters the index before it waits for
// earlier proposals and reads. So it gets each message live or retained, and perhaps both ways.
// A value that already waits for the subscriber is left out, because older ones may wait before it.
// A held message is stored long after it was routed, so a subscription from the meantime gets it from memory.

// RetainedStore keeps the retained messages of all accounts. The engine is one.
type RetainedStore interface {
	// Retain makes m the retained message of its subject, or clears the subject if m has no data. It
	// settles part, which may be nil. It may block, and does not keep m.
	Retain(account string, m *mqttsession.Message, part *broker.Part)
	// ReadRetained returns one page of messages.
	ReadRetained(account string, q mqttsession.RetainedQuery) (mqttsession.RetainedPage, error)
}

// UseRetained sets the store of retained messages. Call it before [Server.UseSessions], whose
// service may publish retained wills at once.
func (s *Server) UseRetained(store RetainedStore) { s.retained.Store(&store) }

// retain gets each message that asks to be retained, before any subscriber does.
func (s *Server) retain(m *broker.Msg) {
	var name [128]byte
	if _, ok := topic.AppendName(name[:0], m.Subject); !ok {
		return // no MQTT client could get it
	}
	if !guard.Retainable(m.Subject) && !isBridgeState(m.Subject) {
		return // it is a reply
	}
	part, wanted := m.JoinInternal(api.MQTTRetained)
	switch store := s.retained.Load(); {
	case !wanted:
	case store == nil:
		part.Fail(broker.RetryLater, "the server is starting")
	default:
		kept := mqttsession.Message{Subject: string(m.Subject), Header: m.Header, Data: m.Data}
		if guard.MadeByLink(m.Reply) && m.RepliesToResponseTopic() { // the Response Topic is one of the other end
			kept.Reply = string(m.Reply)
		}
		(*store).Retain(m.Account().Name(), &kept, part)
	}
}

// eachRetainedPage passes the subscription's retained messages after a place to send, at most n at a
// time. It reads a page only when send has finished the previous one. It stops when the subscription
// ends or send does not want more, and returns only the error of send. After a failed read it plans another pass.
func (c *conn) eachRetainedPage(sub *subscription, after uint64, n int, send func([]mqttsession.RetainedMessage) (more bool, _ error)) error {
	store := c.srv.retained.Load()
	hidden := func(m mqttsession.RetainedMessage) bool { // older versions retained replies over a link
		return topic.Hidden(sub.filter.Subject, m.Subject) || guard.MadeByLink(m.Subject)
	}
	q := &mqttsession.RetainedQuery{Subjects: sub.filter.Subjects(), After: after, Max: n}
	for store != nil && q != nil && !sub.ended.Load() {
		page, err := (*store).ReadRetained(c.acc.Name(), *q)
		if err != nil {
			// Waiting, or closing the connection, would keep live messages from the client too, perhaps for long.
			c.srv.warn("an MQTT subscriber has not got all retained messages yet; they follow when their stream is available",
				"account", c.acc.Name(), "mqtt_client", c.id, "filter", sub.text, "reason", err)
			if !sub.owed.Swap(true) {
				c.retryPass(sub)
			}
			return nil
		}
		list := c.outbox.withoutWaiting(sub, slices.DeleteFunc(page.Messages, hidden))
		if more, err := send(list); !more || err != nil {
			return err
		}
		q = page.Next
	}
	return nil
}

// retryPassEvery is the pause between two attempts to read retained messages for a subscription.
const retryPassEvery = 5 * time.Second

// retryPass makes another pass over the retained messages that a subscription is owed, once they can be read.
func (c *conn) retryPass(sub *subscription) {
	time.AfterFunc(retryPassEvery, func() {
		if sub.ended.Load() {
			return
		}
		store := *c.srv.retained.Load()
		probe := mqttsession.RetainedQuery{Subjects: sub.filter.Subjects(), Max: 1}
		if _, err := store.ReadRetained(c.acc.Name(), probe); err != nil {
			c.retryPass(sub)
			return
		}
		pass := func() {
			sub.owed.Store(false)
			c.catchUp.add(c, []*subscription{sub})
		}
		if c.stored == nil {
			pass()
		} else {
			c.stored.beginPass(sub, func() { go pass() }) // the callback may run under the queue's lock
		}
	})
}

// keepOwedPasses leaves the passes that wait in retryPass to the next connection of a persistent session.
func (c *conn) keepOwedPasses() {
	if c.stored == nil || c.left.Load() {
		return
	}
	for _, sub := range c.subs {
		if sub.owed.Load() {
			c.stored.beginPass(sub, nil)
		}
	}
}

// withoutWaiting removes the retained messages from a page that wait for the subscription as live ones.
func (o *outbox) withoutWaiting(sub *subscription, page []mqttsession.RetainedMessage) []mqttsession.RetainedMessage {
	options, id := sub.terms()
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.waiting) == 0 {
		return page
	}
	missing := make(map[string]*mqttsession.RetainedMessage, len(page))
	for i := range page {
		missing[page[i].Subject] = &page[i]
	}
	var subj []byte
	for i := range o.waiting {
		w := &o.waiting[i]
		if !w.message.retain || w.share != "" {
			continue
		}
		if id != 0 && !slices.Contains(w.subIDs, id) { // it waits for another subscription
			continue
		}
		subj = topic.AppendSubject(subj[:0], w.topic)
		m := missing[string(subj)]
		sameValue := m != nil && bytes.Equal(m.Data, w.data)
		if sameValue && w.qos >= min(mqttsession.QoS(m.Header), options.QoS()) {
			delete(missing, m.Subject)
		}
	}
	return slices.DeleteFunc(page, func(m mqttsession.RetainedMessage) bool { return missing[m.Subject] == nil })
}

// markLive notes where the retained messages end that are older than the given subscriptions. These get
// the later ones as live messages, so no pass must send them. It must precede SUBACK.
func (c *conn) markLive(subs []*subscription) {
	store := c.srv.retained.Load()
	if store == nil || len(subs) == 0 {
		return
	}
	var page mqttsession.RetainedPage
	var err error
	c.client.Wait(func() { page, err = (*store).ReadRetained(c.acc.Name(), mqttsession.RetainedQuery{}) })
	if err != nil { // a message may then arrive twice
		return
	}
	from := uint64(1)
	if page.Next != nil {
		from += page.Next.Through
	}
	if c.stored != nil {
		c.stored.markLive(subs, from)
		return
	}
	for _, sub := range subs {
		sub.liveFrom.Store(from)
	}
}

// sendRetained sends a new subscription its retained messages, as fast as the client takes them.
func (c *conn) sendRetained(sub *subscription) {
	_ = c.eachRetainedPage(sub, 0, mqttsession.MaxPush, func(page []mqttsession.RetainedMessage) (bool, error) {
		for i := range page {
			if from := sub.liveFrom.Load(); from != 0 && page[i].Place >= from {
				return false, nil
			}
			if !c.sendOneRetained(sub, &page[i]) {
				return false, nil
			}
		}
		return true, nil
	})
	c.sendUnstored(sub)
}

// noteUnstored records whether the retained messages lack a held message. When that ends, links must look at
// the topic again.
func (a *account) noteUnstored(m *wire.Event, lacks []broker.Lack) {
	if slices.ContainsFunc(lacks, func(l broker.Lack) bool { return l.Stream.Name == api.MQTTRetained }) {
		a.unstored.Store(string(m.Subject), m)
	} else if a.unstored.CompareAndDelete(string(m.Subject), m) {
		go a.RetainedLate(m)
	}
}

// findUnstored gives new subscriptions the held messages that match them. It must precede [conn.markLive],
// so that a message that is stored meanwhile is found in one place or the other.
func (c *conn) findUnstored(subs []*subscription) {
	for _, sub := range subs {
		var list []*wire.Event
		for key, m := range c.acc.unstored.Range {
			subj := key.(string)
			matches := func(pattern string) bool { return subject.Matches(pattern, subj) }
			if slices.ContainsFunc(sub.filter.Subjects(), matches) && !topic.Hidden(sub.filter.Subject, subj) {
				list = append(list, m.(*wire.Event))
			}
		}
		if len(list) > 0 {
			sub.unstored.Store(&list)
		}
	}
}

// sendUnstored sends what findUnstored has found. It uses QoS 0, because no session has these messages.
func (c *conn) sendUnstored(sub *subscription) {
	list := sub.unstored.Swap(nil)
	if list == nil {
		return
	}
	if c.stored != nil && !c.stored.out.awaitDrained() {
		return
	}
	for _, held := range *list {
		value := &mqttsession.Message{Subject: string(held.Subject), Header: held.Header, Data: held.Data}
		m := c.storedMessage(value, "", true)
		if m != nil && !sub.ended.Load() {
			d := sub.retainedDelivery(m)
			d.qos, d.retain = 0, len(held.Data) > 0
			c.outbox.sendAhead(d)
		}
	}
}

// sendOneRetained waits until the client has room for a message, and sends it if the client may get
// it. It reports false if the subscription or the connection has ended.
func (c *conn) sendOneRetained(sub *subscription, stored *mqttsession.RetainedMessage) bool {
	m := c.storedMessage(&stored.Message, "", true)
	if m == nil {
		return true
	}
	d := sub.retainedDelivery(m)
	d.waited = stored.Waited
	return !sub.ended.Load() && c.outbox.sendAhead(d)
}

// retainedDelivery returns the delivery of a retained message that matches the subscription.
func (s *subscription) retainedDelivery(m *message) *delivery {
	options, id := s.terms()
	d := &delivery{message: m, qos: min(m.qos, options.QoS()), retain: true, fromRetained: true}
	if id != 0 {
		d.subIDs = []uint32{id}
	}
	return d
}
