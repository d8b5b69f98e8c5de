package broker

import (
	"bytes"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/topic"
)

// A subscription's permissions may exclude some of its subjects. Its interest says so to other nodes and to
// leaves. The server that has a message can then choose a member of a queue group that may read it.

// access is what permissions leave of a subscription. It is immutable, and nil stands for everything.
type access struct {
	list guard.Access
	key  string // see Interest.Access
}

func newAccess(list guard.Access) *access {
	if len(list) == 0 {
		return nil
	}
	return &access{list, list.ShortKey()}
}

func (x *access) announced() string {
	if x == nil {
		return ""
	}
	return x.key
}

// excludes reports whether the subscriber may not read the current message of p. For a consumer's delivery,
// which has two subjects, the subscriber's own server decides.
func (at *place) excludes(p *Publisher) bool {
	return !at.permits(p.subj) && bytes.Equal(p.to, p.subj)
}

// permits reports whether the subscriber may read subj, as far as its access tells.
func (at *place) permits(subj []byte) bool {
	x := at.access.Load()
	return x == nil || guard.Accessible(x.list, subj)
}

// accessTo returns what p, which may be nil, leaves of a subscription.
func (p *perms) accessTo(subj, group string) guard.Access {
	if p == nil || guard.HasPrefix(subj, guard.LinkPrefix) { // the original reply subject decides at the delivery
		return nil
	}
	switch ok, filter := p.maySubscribe(subj, group); {
	case !ok:
		return guard.NoAccess
	case !filter:
		return nil
	}
	list := []guard.Permission{{}}
	if p.topics != nil {
		list = p.topics.Readable(topic.Filter{Subject: subj})
	}
	for i := range list {
		list[i] = list[i].Denying(p.sub.Deny)
	}
	return guard.AccessTo([]string{subj}, group, list)
}

// updateAccess makes the subscription's interest follow the client's permissions.
func (s *clientSub) updateAccess() {
	for {
		p := s.c.perms.Load()
		if x := newAccess(p.accessTo(s.subject, s.group())); x.announced() != s.access.Load().announced() {
			s.acc.index.Locked(func() { s.replaceAccess(x) })
		}
		if s.c.perms.Load() == p {
			return
		}
	}
}

// replaceAccess announces the new interest before it withdraws the old. The caller has locked the index.
func (s *clientSub) replaceAccess(x *access) {
	if s.indexed {
		at := subject.Place[destination]{Subject: s.subject, Queue: s.queue, V: s}
		s.acc.announce(at, x, 1)
		s.acc.announce(at, s.access.Load(), -1)
	}
	s.access.Store(x)
}

// accessOf returns the access of a receiver in an account's index.
func accessOf(d destination) *access {
	if d, ok := d.(interface{ at() *place }); ok {
		return d.at().access.Load()
	}
	return nil
}
