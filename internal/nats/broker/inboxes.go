package broker

import (
	"bytes"

	"petiole/internal/base/subject"
)

// pullPrefix follows "$JS." or "$JS.DOMAIN." in a pull request's subject. A pull needs special care when it
// crosses an import in a cluster. A consumer delivers only while the request's reply subject has a
// subscriber, but other nodes cannot see the client's inbox subscription in the importing account.
// So each such inbox gets its own subject token in the reply subjects of the exporting account,
// where this node subscribes to that token. It unsubscribes when the client unsubscribes from the
// inbox, and other nodes can see that.
const pullPrefix = "API.CONSUMER.MSG.NEXT."

// isPull reports whether subj is that of a pull request, with or without a domain.
func isPull(subj []byte) bool {
	rest, ok := bytes.CutPrefix(subj, []byte("$JS."))
	_, afterDomain, _ := bytes.Cut(rest, []byte("."))
	return ok && (bytes.HasPrefix(rest, []byte(pullPrefix)) || bytes.HasPrefix(afterDomain, []byte(pullPrefix)))
}

// inboxName is the subject token that stands for a client's inbox subscription in the reply
// subjects of one exporting account. See pullPrefix.
type inboxName struct {
	acc  *Account
	by   *requestTable
	name tableName
	next *inboxName
}

// pullInbox returns the client's subscription to the reply subject of its JetStream pull request to
// subj. It returns nil for other requests, outside a cluster, and if the subscription is ambiguous.
func (p *Publisher) pullInbox(subj []byte) (inbox *clientSub) {
	root := p.root
	if root.client == nil || !p.acc.Clustered() || !isPull(subj) {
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

// nameLocked returns the subject token that stands for this inbox subscription in the reply
// subjects of the exporting account a, and creates the token if necessary. The caller holds the
// lock of that account's responseRouter.
func (s *clientSub) nameLocked(a *Account, by *requestTable) tableName {
	for n := s.names.Load(); n != nil; n = n.next {
		if n.acc == a && n.by == by {
			return n.name
		}
	}
	n := &inboxName{acc: a, by: by, name: a.addNameLocked(by), next: s.names.Load()}
	s.names.Store(n) // no compare-and-swap is needed: only the client's read loop writes this list
	if s.closed.Load() {
		a.removeNameLocked(n.name)
	}
	return n.name
}

// removeNames removes the reply subjects that stand for a closed subscription in exporting
// accounts.
func (s *clientSub) removeNames() {
	for n := s.names.Load(); n != nil; n = n.next {
		n.acc.responses.mu.Lock()
		n.acc.removeNameLocked(n.name)
		n.acc.responses.mu.Unlock()
	}
}
