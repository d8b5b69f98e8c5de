package broker

import "petiole/internal/subject"

// Publisher publishes like [Account.Publish], but remembers which
// subscriptions match the subjects it publishes to and leaves flushing to its
// owner. It is the fastest way to deliver many messages. A Publisher must not
// be used by two goroutines at the same time.
type Publisher struct {
	acc    *Account
	client *client // whose read loop this belongs to; nil for internal ones
	cache  *subject.Cache[destination]
	root   *Publisher // outermost of those nested in handlers
	child  *Publisher // for publishing from within a handler that this one calls
	depth  int
	// base is the source of the messages that the exported methods publish.
	base source

	handled bool     // (root only) a handler ran in this batch
	later   []func() // (root only) work that handlers deferred to the end of the batch
	order   []int    // a permutation, for offerAll
	pacing           // of root only

	// Destinations of the batch (of root only).
	dirty   []*client
	batch   uint64
	outMsgs uint64
	outOct  uint64
	own     int64 // pending for client itself, when it was last sent something in this batch

	// The message being routed.
	message
	several   bool       // the message may have more than one receiver
	picky     bool       // receivers with a long queue refuse the message
	head      []byte     // "HMSG subject "; less the first octet it serves MSG
	tail      []byte     // "[reply ]size\r\n" for MSG; made when needed
	hTail     []byte     // "[reply ]header total\r\n" for HMSG; made when needed
	blob      *slab      // header, data and line end, shared by the receivers
	bare      *slab      // data and line end likewise, for receivers without headers
	copies    []peerCopy // for those who have subscriptions that match
	forwarded *Forwarded // reused by forward
	msg       Msg
	scratch   []byte
	mapped    []byte // the subject that a mapping gives the client's message
}

// Subjects are classified once per cache entry.
const (
	noteValid     = 1 << iota // somebody may get what is published there
	notePermitted             // the client may publish there
	noteLiteral               // no token looks like a wildcard
	noteReply                 // a mapped reply subject, see ReplyPrefix
)

// maxCached is the number of subjects a publisher remembers.
const maxCached = 1024

// shareFrom is the message size in octets from which several receivers share
// one copy. A message for a single one is copied to its queue, behind the line
// that announces it, unless it is larger than what the queue is made of.
const shareFrom = 8 << 10

// maxDepth bounds handlers that publish to handlers.
const maxDepth = 32

func newPublisher(a *Account, c *client) *Publisher {
	p := &Publisher{client: c}
	p.root = p
	p.enter(a)
	return p
}

// enter has p publish in the account.
func (p *Publisher) enter(a *Account) {
	if p.acc != nil {
		p.count()
	}
	c := p.client
	p.acc, p.child = a, nil
	p.cache = subject.NewCache(&a.index, maxCached, func(subj []byte) uint8 {
		note := uint8(0)
		switch {
		case subject.ValidLiteral(subj):
			note = noteValid | noteLiteral
		case subject.ValidPublished(subj):
			note = noteValid
		case c == nil:
			return 0
		}
		if r, ok := a.srv.parseReply(subj); ok {
			note, subj = note|noteReply, r.subject
		}
		if c == nil || c.perms.Load().mayPublish(subj) && !serversOnly(subj) {
			note |= notePermitted
		}
		return note
	})
}

// forget drops what p knows of those who get messages.
func (p *Publisher) forget() {
	p.cache.Forget()
	p.child = nil
}

// NewPublisher returns a new Publisher.
func (a *Account) NewPublisher() *Publisher { return newPublisher(a, nil) }

// NewPublisherFor returns a Publisher whose messages count as those of a client that
// may publish anything: handlers serve its requests.
func (a *Account) NewPublisherFor(c *ClientInfo) *Publisher {
	p := newPublisher(a, nil)
	p.base = source{sender: c, request: true}
	return p
}

// Publish is [Account.Publish]; the message leaves with the next Flush.
func (p *Publisher) Publish(subj, reply string, hdr, data []byte) {
	p.PublishBytes(bytesOf(subj), bytesOf(reply), hdr, data)
}

// PublishBytes is [Account.PublishBytes]; the message leaves with the next
// Flush.
func (p *Publisher) PublishBytes(subj, reply, hdr, data []byte) {
	e := p.cache.Lookup(subj) // empty if the subject is malformed, as the reply subjects of clients may be
	p.route(e, &message{p.base, subj, subj, reply, hdr, data})
}

// Deliver sends to the subscribers of to a message that shows them another
// subject: JetStream delivers to an inbox what was published elsewhere. Who
// gets it is decided by to (queue groups included); the MSG or HMSG line has
// subj. The message leaves with the next Flush.
func (p *Publisher) Deliver(to, subj string, reply, hdr, data []byte) {
	e := p.cache.Lookup(bytesOf(to))
	p.route(e, &message{p.base, bytesOf(to), bytesOf(subj), reply, hdr, data})
}

// Flush sends what was published since the last Flush. It does not block on
// clients: what a socket does not take at once is left to the background.
func (p *Publisher) Flush() { p.flush(false) }

// route delivers a message to what e says matches the subject to, and reports
// whether anyone got it. Receivers see the subject subj.
func (p *Publisher) route(e *subject.Entry[destination], m *message) (delivered bool) {
	if e.Note&noteReply != 0 {
		return p.routeReply(*m)
	}
	if e.Empty() {
		return false
	}
	p.begin(m)
	p.several = len(e.Plain)+len(e.Queues) > 1
	for _, d := range e.Plain {
		if d.deliver(p) {
			delivered = true
		}
		if p.own > p.acc.srv.stallFrom {
			p.client.catchUp()
		}
	}
	for i := range e.Queues {
		if p.deliverGroup(e, m.to, &e.Queues[i]) {
			delivered = true
		}
		if p.own > p.acc.srv.stallFrom {
			p.client.catchUp()
		}
	}
	p.end()
	return delivered
}

// begin sets the message that deliver delivers.
func (p *Publisher) begin(m *message) {
	p.message = *m
	p.head = append(append(append(p.head[:0], "HMSG "...), m.subj...), ' ')
	p.tail, p.hTail = p.tail[:0], p.hTail[:0]
}

// end sends the message to peers, and forgets it.
func (p *Publisher) end() {
	if len(p.copies) > 0 {
		p.forward()
	}
	if p.blob != nil {
		p.blob.release()
		p.blob = nil
	}
	if p.bare != nil {
		p.bare.release()
		p.bare = nil
	}
	p.message = message{}
}

var lineEnd = []byte("\r\n")

// nested returns the publisher of the handlers that p calls.
func (p *Publisher) nested() *Publisher {
	if p.child == nil {
		p.child = newPublisher(p.acc, nil)
	}
	p.child.root, p.child.depth, p.child.base.noBackpressure = p.root, p.depth+1, p.src.noBackpressure
	return p.child
}

// flush ends a batch. With hold, the calling publisher is held back for a
// while if a destination lags far behind.
func (p *Publisher) flush(hold bool) {
	p.count()
	for _, c := range p.dirty {
		c.flush()
	}
	if hold && !p.acc.srv.set.Load().NoStall {
		for _, c := range p.dirty {
			if (c != p.client || p.own > 0) && p.holdBack(c) {
				break
			}
		}
		p.AwaitBacklogs()
	}
	p.endBatch()
}

// endBatch forgets the destinations.
func (p *Publisher) endBatch() {
	clear(p.dirty)
	if cap(p.dirty) > 4096 {
		p.dirty = nil
	}
	if p.dirty = p.dirty[:0]; !p.paced {
		p.crowded = nil
	}
	p.batch++
	p.own = 0
	p.count()
}

// count makes the messages of the batch count for the account.
func (p *Publisher) count() {
	if p.outMsgs > 0 {
		p.acc.outMsgs.Add(p.outMsgs)
		p.acc.outBytes.Add(p.outOct)
		p.outMsgs, p.outOct = 0, 0
	}
}

// Error sends the client a protocol error ("-ERR 'text'"); the connection
// stays. It may be called at any time.
func (c *ClientInfo) Error(text string) {
	if c.c != nil {
		c.c.sendErr(text)
	}
}
