package broker

import (
	"bytes"

	"petiole/internal/subject"
)

// A consumer delivers only while a pull request's reply subject has interest. Other nodes cannot
// see an inbox on the other side of an import. So each such inbox gets its own name in reply
// subjects, and the interest in that name ends with the inbox's subscription.

const pullPrefix = "$JS.API.CONSUMER.MSG.NEXT."

// inboxName is the name of a subscription in one exporting account.
type inboxName struct {
	acc  *Account
	by   *requestTable
	name tableName
	next *inboxName
}

// pullInbox returns the subscription that the client has made for its pull request to subj. It
// returns nil for other requests, outside a cluster, and if the subscription is ambiguous.
func (p *Publisher) pullInbox(subj []byte) (inbox *clientSub) {
	root := p.root
	if root.client == nil || !p.acc.Clustered() || !bytes.HasPrefix(subj, []byte(pullPrefix)) {
		return nil
	}
	var r subject.Result[destination]
	root.acc.index.Match(text(root.reply), &r)
	best := precision(r.Plain)
	for _, d := range r.Plain {
		if s, ok := d.(*clientSub); ok && s.precision == best {
			if inbox != nil || s.c != root.client {
				return nil
			}
			inbox = s
		}
	}
	return inbox
}

// nameLocked returns the subscription's name in the account a. The caller holds the lock of a's
// responseRouter.
func (s *clientSub) nameLocked(a *Account, by *requestTable) tableName {
	for n := s.names.Load(); n != nil; n = n.next {
		if n.acc == a && n.by == by {
			return n.name
		}
	}
	n := &inboxName{acc: a, by: by, name: a.addNameLocked(by), next: s.names.Load()}
	s.names.Store(n) // only the client's read loop writes
	if s.closed.Load() {
		a.removeNameLocked(n.name)
	}
	return n.name
}

// removeNames removes the names of a closed subscription.
func (s *clientSub) removeNames() {
	for n := s.names.Load(); n != nil; n = n.next {
		n.acc.responses.mu.Lock()
		n.acc.removeNameLocked(n.name)
		n.acc.responses.mu.Unlock()
	}
}
