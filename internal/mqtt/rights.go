package mqtt

import (
	"errors"
	"slices"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/topic"
	"petiole/internal/nats/wire"
)

// Each stored subscription has the part of its user's permissions that concerns it, and the queue takes only what
// that permits. The connection keeps it current. For a session that is away, the queue's leader asks the configuration,
// or judges the session's grant; see logins.go.

// accessOf returns what the permissions leave of a subscription. p may be nil.
func accessOf(p *broker.Permissions, sub *mqttsession.Subscription) guard.Access {
	if p == nil || len(sub.Subjects) == 0 || guard.HasPrefix(sub.Subjects[0], guard.LinkPrefix) { // the original reply subject decides at the delivery
		return nil
	}
	f, _ := topic.ParseFilter(sub.Filter) // it was valid when it was stored
	deny := slices.Clip(p.Subscribe.Deny)
	for _, subject := range sub.Subjects {
		if ok, _ := p.Subscribe.PermitsSubscription(subject, f.Share); !ok {
			deny = append(deny, subject)
		}
	}
	list := []guard.Permission{{}}
	if p.Topics != nil {
		list = p.Topics.Readable(f)
	}
	for i := range list {
		list[i] = list[i].Denying(deny)
	}
	return guard.AccessTo(sub.Subjects, f.Share, list)
}

// access returns what the client's present permissions leave of a subscription.
func (c *conn) access(sub *mqttsession.Subscription) guard.Access {
	if user := c.client.Info().Admission.User; user != nil {
		return accessOf(user.Permissions, sub)
	}
	return nil
}

// surrender is called when the connection has closed. If its login has ended, the other members of shared
// subscriptions get its QoS 1 messages in flight. A revoked user's session takes nothing until it resumes.
func (s *stored) surrender(why error) {
	if grant := s.c.grant(); grant != s.grant { // an auth callout has decided again
		s.c.updateLater(&mqttsession.Update{Grant: grant})
	}
	revoked := errors.Is(why, wire.ErrRevoked)
	expired := errors.Is(why, wire.ErrExpired) || errors.Is(why, wire.ErrAccountExpired)
	if !revoked && !expired && !errors.Is(why, wire.ErrAuthorization) {
		return
	}
	u := mqttsession.Update{Yield: true}
	t := &s.subs
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, have := range t.byFilter {
		if revoked {
			u.Permits = append(u.Permits, mqttsession.Permit{Filter: have.Filter, Access: guard.NoAccess})
		}
	}
	s.c.propose(&u, nil)
}

// withheld implements [broker.MQTT.Withheld]. The sender may have passed over a member that could read the message.
func (s *Server) withheld(acc *broker.Account, subject []byte) {
	s.lost(DropShared)
	s.dropped(DropShared, "account", acc.Name(), "subject", string(subject))
}

// recheckWaiting removes the live messages that wait for the client, and that it may no longer get.
func (c *conn) recheckWaiting() {
	withdrawn := c.outbox.withdraw(func(w *waiter) bool {
		subject := string(topic.AppendSubject(nil, w.topic))
		if !c.client.MayReceive(subject, w.share) {
			return true
		}
		return w.original != "" && c.client.Denies(w.original, w.share)
	})
	for i := range withdrawn {
		d := &withdrawn[i]
		if d.qos == 0 || d.expired() {
			continue
		}
		if d.queue != "" && c.offerToGroup(d) {
			continue
		}
		c.srv.lost(DropRevoked)
		c.srv.dropped(DropRevoked, "account", c.acc.Name(), "mqtt_client", c.id, "topic", string(d.topic))
	}
}

// withholds reports whether the client must not get a message from its queue. It counts a drop if the
// client could have got the message when that was published.
func (c *conn) withholds(d *mqttsession.Delivery) bool {
	if c.client.MayReceive(d.Subject, "") {
		return false
	}
	if (d.Screened || c.stored.paused(d.Subject)) && !mqttsession.Expired(d.Header, d.Waited) {
		c.srv.lost(DropRevoked)
		c.srv.dropped(DropRevoked, "account", c.acc.Name(), "mqtt_client", c.id, "subject", d.Subject)
	}
	return true
}

// denies reports whether the subscription with that filter has ended, or may not get a subject. The session learns of
// such a change only when its record is durable, and a message at QoS 0 does not wait for that.
func (s *stored) denies(filter, subject string) bool {
	t := &s.subs
	t.mu.Lock()
	defer t.mu.Unlock()
	sub, ok := t.byFilter[filter]
	return !ok || !guard.Accessible(sub.Access, subject)
}

// paused reports whether a subject matches a subscription that the permissions forbid as a whole. The client
// had the permission for that once.
func (s *stored) paused(subject string) bool {
	t := &s.subs
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, sub := range t.byFilter {
		if sub.Group == "" && guard.Matches(sub.Subjects, subject, "") && sub.Access.Equal(guard.NoAccess) {
			return true
		}
	}
	return false
}
