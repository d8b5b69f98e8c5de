package mqtt

import (
	"cmp"
	"reflect"
	"slices"
	"sync"
	"time"

	"petiole/internal/broker"
	"petiole/internal/jetstream/session"
	"petiole/internal/mqtt/mosquitto"
	"petiole/internal/mqtt/topic"
)

// A session's queue knows no permissions, so they apply when a message leaves it. This file decides by
// those that the user had at the time of the publication too.

// rightsHistory remembers the users' permissions to subscribe since the server's start. It knows only those
// of the configuration and of its access control list.
type rightsHistory struct {
	mu      sync.Mutex
	periods []rightsPeriod // oldest first; replaced, never modified
}

// rightsPeriod has the permissions that held from one time until the next period.
type rightsPeriod struct {
	from time.Time
	rights
}

// rights holds the permissions of all users at one time.
type rights struct {
	users  map[string]*broker.Permissions
	others bool           // only acl limits the users that are not listed
	acl    *mosquitto.ACL // may be nil
}

// aclPermits reports whether the access control list lets a client get a message. An empty client ID stands
// for any client of the user.
func (r *rights) aclPermits(user, clientID, subject string) bool {
	switch {
	case r.acl == nil:
		return true
	case clientID == "":
		return r.acl.ForAnyClient(user).MayReceive([]byte(subject))
	}
	return r.acl.For(user, clientID).MayReceive([]byte(subject))
}

const (
	maxRightsPeriods = 16
	// rightsSlack is how far a message's time may be off. Permissions within it count in the client's favor.
	rightsSlack = 250 * time.Millisecond
)

// add begins a period if the permissions have changed.
func (h *rightsHistory) add(set broker.Settings, now time.Time) {
	next := rights{users: map[string]*broker.Permissions{}, others: set.Admit == nil && (set.MQTTLogins != nil || !set.AuthRequired)}
	if set.MQTTLogins != nil {
		next.acl = set.MQTTLogins.ACL
	}
	for i := 0; set.Admit == nil && i < len(set.Users); i++ {
		u, p := &set.Users[i], new(broker.Permissions)
		if u.Permissions != nil {
			p.Subscribe = u.Permissions.Subscribe
		}
		next.users[cmp.Or(u.Name, u.NKey)] = p
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if n := len(h.periods); n == 0 || !reflect.DeepEqual(h.periods[n-1].rights, next) {
		h.periods = append(slices.Clip(h.periods[max(n+1-maxRightsPeriods, 0):]), rightsPeriod{now, next})
	}
}

func (h *rightsHistory) list() []rightsPeriod {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.periods
}

// hasACL reports whether an access control list applies now.
func (h *rightsHistory) hasACL() bool {
	list := h.list()
	return list[len(list)-1].acl != nil
}

// changedWithin reports whether a message of that age may have met other permissions than the present ones.
func (h *rightsHistory) changedWithin(age time.Duration) bool {
	list := h.list()
	return len(list) > 1 && time.Since(list[len(list)-1].from) < age+rightsSlack
}

// permitted reports whether the client could get a message that was published age ago. If known is false, ok
// is a guess: the oldest permissions decide for an older message, and an unknown user is permitted.
func (h *rightsHistory) permitted(user, clientID, subject string, age time.Duration) (ok, known bool) {
	list, at := h.list(), time.Now().Add(-age)
	for i, period := range list {
		if i > 0 && period.from.After(at.Add(rightsSlack)) || i+1 < len(list) && list[i+1].from.Before(at.Add(-rightsSlack)) {
			continue
		}
		if !period.aclPermits(user, clientID, subject) {
			continue
		}
		p := period.users[user]
		if p == nil && !period.others {
			return true, false
		}
		may, _ := p.MaySubscribe(subject)
		ok = ok || may
	}
	return ok, at.After(list[0].from)
}

// withholds reports whether the client must not get a message from its queue. It counts a drop if the
// client could have got the message when that was published.
func (c *conn) withholds(d *session.Delivery) bool {
	may := c.client.MayReceive(d.Subject, "")
	if may && !c.srv.rights.changedWithin(d.Waited) {
		return false
	}
	could, known := c.srv.rights.permitted(owner(c.client.Info()), c.id, d.Subject, d.Waited)
	if may {
		return known && !could
	}
	if !known { // the client had the permission for each of its filters once
		could = c.stored.paused(d.Subject)
	}
	if could && !session.Expired(d.Header, d.Waited) {
		c.srv.lost(DropRevoked)
		c.srv.dropped(DropRevoked, "account", c.acc.Name(), "mqtt_client", c.id, "subject", d.Subject)
	}
	return true
}

// paused reports whether a denied subject matches a subscription that the permissions now forbid as a whole.
func (s *stored) paused(subject string) bool {
	t := &s.subs
	t.mu.Lock()
	defer t.mu.Unlock()
	for text := range t.byFilter {
		f, _ := topic.ParseFilter(text) // it was valid when it was stored
		if f.Share == "" && f.Matches([]byte(subject)) && (f.Subject == subject || s.c.client.MaySubscribe(f.Subject, "") != nil) {
			return true
		}
	}
	return false
}
