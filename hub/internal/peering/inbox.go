package peering

import (
	"sync/atomic"

	"petiole/internal/broker"
)

// Traffic counts the messages of one direction.
type Traffic struct{ Msgs, Octets, Dropped atomic.Uint64 }

// Count counts a message as carried or as dropped.
func (t *Traffic) Count(header, data []byte, carried bool) {
	if !carried {
		t.Dropped.Add(1)
		return
	}
	t.Msgs.Add(1)
	t.Octets.Add(uint64(len(header) + len(data)))
}

// Inbox hands the messages of one connection to the broker. It belongs to the reading goroutine.
type Inbox struct {
	Traffic

	account  func(name string) *broker.Account
	relays   map[string]*relay
	touched  []*relay
	groups   map[string]string
	clients  map[string]*broker.ClientInfo
	message  broker.Forwarded
	directed broker.Msg
}

// relay publishes in one account.
type relay struct {
	*broker.Publisher
	account string
	touched bool
}

// NewInbox returns an inbox. It drops the messages for which account returns nil.
func NewInbox(account func(name string) *broker.Account) *Inbox {
	return &Inbox{account: account, relays: map[string]*relay{}, groups: map[string]string{}, clients: map[string]*broker.ClientInfo{}}
}

// Message decodes a message, and calls deliver with the publisher of its account.
func (in *Inbox) Message(content []byte, deliver func(*broker.Publisher, *broker.Forwarded)) error {
	m := &in.message
	account, err := decodeMessage(content, m, in.groups)
	if err != nil {
		return err
	}
	r := in.relay(account)
	if in.Count(m.Header, m.Data, r != nil); r != nil {
		m.Account = r.account
		deliver(r.Publisher, m)
	}
	*m = broker.Forwarded{Groups: m.Groups}
	return nil
}

// Directed gives a frame of TypeDirected to this node's handlers.
func (in *Inbox) Directed(content []byte) error {
	m := &in.directed
	account, err := decodeDirected(content, m, in.clients)
	if err != nil {
		return err
	}
	r := in.relay(account)
	if in.Count(m.Header, m.Data, r != nil); r != nil {
		r.Direct(m)
	}
	*m = broker.Msg{}
	return nil
}

func (in *Inbox) relay(account []byte) *relay {
	r := in.relays[string(account)]
	if r == nil {
		a := in.account(string(account))
		if a == nil {
			return nil
		}
		r = &relay{Publisher: a.NewPublisher(), account: a.Name()}
		in.relays[r.account] = r
	}
	if !r.touched {
		r.touched = true
		in.touched = append(in.touched, r)
	}
	return r
}

// Flush ends a batch of messages.
func (in *Inbox) Flush() {
	for _, r := range in.touched {
		r.touched = false
		r.FlushRead()
	}
	in.touched = in.touched[:0]
}
