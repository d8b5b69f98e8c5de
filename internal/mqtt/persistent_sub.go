package mqtt

import (
	"errors"
	"reflect"
	"sync"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/topic"
)

// This file stores the subscriptions of a persistent session. The connection also keeps them in the
// subject index, for messages at QoS 0.

// storedSubscriptions mirrors the session's subscriptions.
type storedSubscriptions struct {
	// mu is held while a change is proposed, so the records have the order of the changes here. No
	// callback of the session takes it.
	mu       sync.Mutex
	byFilter map[string]mqttsession.Subscription
	// retaining counts the passes over the retained messages that a subscription waits for.
	retaining map[*subscription]int
}

// The bits of a subscription's options; see [packet.Options].
const (
	optionQoS               packet.Options = 0x03
	optionNoLocal           packet.Options = 0x04
	optionRetainAsPublished packet.Options = 0x08
)

// resume restores the subscriptions, and returns those that wait for retained messages. One that the
// permissions forbid stays, and gets nothing. Live messages must be on hold. ok is false if the connection is closing.
func (s *stored) resume(list []mqttsession.Subscription) (catchUp []*subscription, ok bool) {
	t := &s.subs
	t.mu.Lock()
	t.byFilter = make(map[string]mqttsession.Subscription, len(list))
	t.retaining = make(map[*subscription]int)
	u := mqttsession.Update{Grant: s.grant}
	for _, have := range list {
		t.byFilter[have.Filter] = have
		options := packet.Options(have.QoS)
		if have.NoLocal {
			options |= optionNoLocal
		}
		if have.RetainAsPublished {
			options |= optionRetainAsPublished
		}
		sub, err := s.c.subscribe(have.Filter, options, have.ID, len(have.Subjects))
		if err != nil {
			s.keepQueued(have, err, &u)
			continue
		}
		if have.Retained {
			t.retaining[sub]++
		}
		if have.Retained || topic.BrokerStatus(sub.filter.Subject) {
			catchUp = append(catchUp, sub)
		}
		s.record(sub, options, have.ID, have.Place, have.LiveFrom, &u)
	}
	if len(u.Permits) == 0 {
		s.c.updateLater(&u)
		t.mu.Unlock()
		return catchUp, true
	}
	// The login has other rights than the session. After CONNACK the queue must take all that they permit.
	result := s.c.propose(&u, nil)
	t.mu.Unlock()
	if ok = s.c.await(result); ok {
		s.c.settle()
	}
	return catchUp, ok
}

// keepQueued keeps a stored subscription that a lowered limit excludes from the subject index. Its removal would
// discard acknowledged messages. The caller holds subs.mu.
func (s *stored) keepQueued(have mqttsession.Subscription, why error, u *mqttsession.Update) {
	c := s.c
	if errors.Is(why, errReserved) {
		c.srv.warn("stored MQTT subscription removed", "account", c.acc.Name(), "mqtt_client", c.id, "filter", have.Filter, "reason", why)
		s.subs.remove(have.Filter, u)
		return
	}
	c.srv.warn("stored MQTT subscription exceeds a limit, and gets only messages at QoS 1 and 2; raise the limit, or unsubscribe",
		"account", c.acc.Name(), "mqtt_client", c.id, "filter", have.Filter, "reason", why)
	if have.Retained { // the queue would wait for that pass
		have.Retained, have.Place, have.LiveFrom = false, 0, 0
		s.subs.byFilter[have.Filter] = have
		u.RetainedSent = append(u.RetainedSent, have.Filter)
	}
	s.permit(have, u)
}

// updateLater proposes a change of subscriptions, if u has one, and does not wait.
func (c *conn) updateLater(u *mqttsession.Update) {
	changes := len(u.Subscribed) + len(u.Unsubscribed) + len(u.RetainedSent) + len(u.Permits)
	if changes > 0 || u.Grant != (mqttsession.Grant{}) {
		c.propose(u, nil)
	}
}

// record adds a subscription to u, unless the session has it in that form. The caller holds subs.mu.
func (s *stored) record(sub *subscription, options packet.Options, id uint32, place, liveFrom uint64, u *mqttsession.Update) {
	next := mqttsession.Subscription{
		Filter:            sub.text,
		Group:             sub.filter.Queue(),
		ID:                id,
		QoS:               options.QoS(),
		Place:             place,
		LiveFrom:          liveFrom,
		NoLocal:           options.NoLocal(),
		RetainAsPublished: options.RetainAsPublished(),
		Retained:          s.subs.retaining[sub] > 0,
	}
	if !topic.BrokerStatus(sub.filter.Subject) {
		next.Subjects = sub.filter.Subjects()
	}
	if next.NoLocal {
		s.c.origin = originHeaders(s.c.id, s.home)
	}
	have := s.subs.byFilter[sub.text]
	next.Access = have.Access
	if !reflect.DeepEqual(next, have) {
		s.subs.byFilter[sub.text] = next
		u.Subscribed = append(u.Subscribed, next)
	}
	s.permit(next, u)
}

// permit adds the access of a stored subscription to u, if that has changed. The caller holds subs.mu.
func (s *stored) permit(have mqttsession.Subscription, u *mqttsession.Update) {
	if a := s.c.access(&have); !a.Equal(have.Access) {
		have.Access = a
		s.subs.byFilter[have.Filter] = have
		u.Permits = append(u.Permits, mqttsession.Permit{Filter: have.Filter, Access: a})
	}
}

// remove adds the end of a subscription to u, if the session has it. The caller holds t.mu.
func (t *storedSubscriptions) remove(filter string, u *mqttsession.Update) {
	if _, ok := t.byFilter[filter]; ok {
		delete(t.byFilter, filter)
		u.Unsubscribed = append(u.Unsubscribed, filter)
	}
}

// request is one filter of a SUBSCRIBE or an UNSUBSCRIBE.
type request struct {
	text     string
	options  packet.Options
	id       uint32
	retained bool // the subscription is to get retained messages
}

// interim returns the options under which a subscription takes live messages until its record is
// durable. Until then the queue does not have the new QoS, and would deliver nothing. s may be nil.
func (s *stored) interim(text string, options packet.Options) packet.Options {
	if s == nil {
		return options
	}
	s.subs.mu.Lock()
	defer s.subs.mu.Unlock()
	if have, ok := s.subs.byFilter[text]; ok && have.QoS == 0 {
		return options &^ optionQoS
	}
	return options
}

// store makes the session agree with the connection about the given filters, and waits for the record.
// It reports false if the connection is closing.
func (s *stored) store(list []request) bool {
	c, t := s.c, &s.subs
	var u mqttsession.Update
	t.mu.Lock()
	for _, r := range list {
		sub := c.subs[r.text]
		if sub == nil {
			t.remove(r.text, &u)
			continue
		}
		if r.retained && !topic.BrokerStatus(sub.filter.Subject) {
			t.retaining[sub]++
		}
		s.record(sub, r.options, r.id, 0, 0, &u)
	}
	if len(u.Subscribed)+len(u.Unsubscribed)+len(u.Permits) == 0 {
		t.mu.Unlock()
		return true
	}
	result := c.propose(&u, nil)
	t.mu.Unlock()
	if !c.await(result) {
		return false
	}
	for _, r := range list {
		if sub := c.subs[r.text]; sub != nil {
			sub.setTerms(r.options, r.id)
		}
	}
	return true
}

// recheck stores a change of permissions. It renews the shared subscriptions, so that the session offers them
// the messages again that the connection has declined.
func (s *stored) recheck() {
	t := &s.subs
	t.mu.Lock()
	defer t.mu.Unlock()
	var u mqttsession.Update
	for _, have := range t.byFilter {
		if have.Group != "" {
			u.Subscribed = append(u.Subscribed, have)
		}
		s.permit(have, &u)
	}
	s.c.updateLater(&u)
}

// markLive records that the queue gets the retained messages from the given place on, for subscriptions
// that must be durable. The record waits for no sync: it precedes those messages in the queue's log.
func (s *stored) markLive(subs []*subscription, from uint64) {
	c, t := s.c, &s.subs
	t.mu.Lock()
	defer t.mu.Unlock()
	var u mqttsession.Update
	for _, sub := range subs {
		if have := t.byFilter[sub.text]; have.Retained && have.QoS > 0 {
			have.LiveFrom = from
			t.byFilter[sub.text] = have
			u.Subscribed = append(u.Subscribed, have)
		}
	}
	if len(u.Subscribed) > 0 {
		c.session.Update(&u, nil)
	}
}

// sendRetained makes one pass over a subscription's retained messages. Those at QoS 1 and 2 go in flight
// through the session, which remembers how far the pass has come.
func (s *stored) sendRetained(sub *subscription) {
	c, t := s.c, &s.subs
	t.mu.Lock()
	have := t.byFilter[sub.text]
	t.mu.Unlock()
	err := c.eachRetainedPage(sub, have.Place, mqttsession.MaxPush, func(page []mqttsession.RetainedMessage) (bool, error) {
		options, _ := sub.terms()
		var push []mqttsession.Retained
		for _, m := range page {
			cameLive := have.LiveFrom != 0 && m.Place >= have.LiveFrom
			if cameLive && min(mqttsession.QoS(m.Header), have.QoS) > 0 {
				continue // the queue has it
			}
			if qos := min(mqttsession.QoS(m.Header), options.QoS()); qos > 0 {
				push = append(push, mqttsession.Retained{Message: m.Message, Place: m.Place, QoS: qos, Waited: m.Waited})
			} else if !c.sendOneRetained(sub, &m) {
				return false, nil
			}
		}
		return s.out.pushCopies(sub, push)
	})
	if err != nil {
		c.Ended(err)
	} else if !c.client.Closing() && c.client.Context().Err() == nil { // otherwise the next connection continues the pass
		c.sendUnstored(sub)
		s.endPass(sub)
	}
}

// hasRetained reports whether a pass over the retained messages may find any. An unchanged
// subscription that needs no pass needs no record either.
func (s *stored) hasRetained(sub *subscription) (found bool) {
	if topic.BrokerStatus(sub.filter.Subject) {
		return true
	}
	s.c.client.Wait(func() {
		_ = s.c.eachRetainedPage(sub, 0, 1, func(page []mqttsession.RetainedMessage) (bool, error) {
			found = len(page) > 0
			return !found, nil
		})
	})
	return found
}

// beginPass records that a subscription waits for another pass, and calls then, which may be nil, when that is durable.
func (s *stored) beginPass(sub *subscription, then func()) {
	t := &s.subs
	t.mu.Lock()
	defer t.mu.Unlock()
	have, ok := t.byFilter[sub.text]
	if !ok || sub.ended.Load() {
		return
	}
	t.retaining[sub]++
	have.Retained = true
	t.byFilter[sub.text] = have
	s.c.propose(&mqttsession.Update{Subscribed: []mqttsession.Subscription{have}}, then)
}

// endPass lets the queued messages follow once a subscription has all its retained ones.
func (s *stored) endPass(sub *subscription) {
	t := &s.subs
	t.mu.Lock()
	defer t.mu.Unlock()
	t.retaining[sub]--
	if t.retaining[sub] > 0 {
		return
	}
	delete(t.retaining, sub)
	if have := t.byFilter[sub.text]; have.Retained && !sub.ended.Load() {
		have.Retained, have.Place, have.LiveFrom = false, 0, 0
		t.byFilter[sub.text] = have
		s.c.updateLater(&mqttsession.Update{RetainedSent: []string{sub.text}})
	}
}
