package peering

import "petiole/internal/nats/broker"

// decoder decodes messages and looks up the publisher for each message's account. It is not safe
// for concurrent use. A message is valid until the next one is decoded.
type decoder struct {
	account   func(name string) *broker.Account
	pace      func(*broker.Publisher) // configures each publisher that the decoder creates; may be nil
	relays    map[string]*relay
	touched   []*relay
	groups    map[string]string
	clients   map[string]*broker.ClientInfo
	forwarded broker.Forwarded
	msg       broker.Msg
}

// relay publishes the messages that a peer sends for one account to this node's broker.
type relay struct {
	*broker.Publisher
	acc     *broker.Account
	account string
	probe   *broker.Publisher // a publisher that only checks for slow subscribers (see readers); nil until needed
	touched bool
	detour  detour
}

func newDecoder(account func(name string) *broker.Account, pace func(*broker.Publisher)) *decoder {
	return &decoder{account: account, pace: pace, relays: map[string]*relay{}, groups: map[string]string{}, clients: map[string]*broker.ClientInfo{}}
}

// message decodes a message for subscribers, and returns the publisher for its account. That
// publisher (the relay) is nil if the account is unknown.
func (d *decoder) message(content []byte) (*broker.Forwarded, *relay, error) {
	m := &d.forwarded
	account, err := decodeMessage(content, m, d.groups)
	if err != nil {
		return nil, nil, err
	}
	r := d.relay(account)
	if r == nil {
		return m, nil, nil
	}
	m.Account = r.account
	return m, r, nil
}

// directed decodes a message for internal handlers, and returns the publisher for its account. That
// publisher (the relay) is nil if the account is unknown.
func (d *decoder) directed(content []byte) (*broker.Msg, *relay, error) {
	account, err := decodeDirected(content, &d.msg, d.clients)
	if err != nil {
		return nil, nil, err
	}
	return &d.msg, d.relay(account), nil
}

func (d *decoder) relay(account []byte) *relay {
	r := d.relays[string(account)]
	if r == nil {
		a := d.account(string(account))
		if a == nil {
			return nil
		}
		r = &relay{Publisher: a.NewPublisher(), acc: a, account: a.Name()}
		if d.pace != nil {
			d.pace(r.Publisher)
		}
		d.relays[r.account] = r
	}
	if !r.touched {
		r.touched = true
		d.touched = append(d.touched, r)
	}
	return r
}

// flush is called after a batch of messages has been published. If the publishers are subject to
// backpressure, it waits for those receivers of the batch that are congested.
func (d *decoder) flush() {
	for _, r := range d.touched {
		r.FlushRead()
	}
	for _, r := range d.touched {
		r.touched = false
		r.AwaitBacklogs()
	}
	d.touched = d.touched[:0]
}

// forget drops the references to the last messages' buffers.
func (d *decoder) forget() {
	d.forwarded, d.msg = broker.Forwarded{Groups: d.forwarded.Groups}, broker.Msg{}
}
