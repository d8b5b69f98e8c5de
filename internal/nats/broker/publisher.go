package broker

import "petiole/internal/base/subject"

// Publisher publishes like [Account.Publish], but caches its subject lookups and leaves flushing to
// its owner. It is the fastest way to deliver many messages. A Publisher is not safe for concurrent
// use.
type Publisher struct {
	acc    *Account
	client *client // the client that owns this publisher; nil for internal publishers
	cache  *subject.Cache[destination]
	root   *Publisher // the outermost publisher when handlers publish through nested ones; it flushes the messages of all of them
	child  *Publisher // the nested publisher through which handlers publish while this publisher is calling them
	parent *Publisher // for a nested publisher: the publisher that called the handler
	outer  *Publisher // for a publisher returned by Publisher.borrow: the publisher in another account that began to route the message
	depth  int
	// base describes the origin of the messages that are published through the exported methods,
	// such as Publish.
	base provenance

	writes  Writes   // see [Msg.NoteWrite]; used only in the root publisher
	handled bool     // a handler ran since the last call of afterRead; used only in the root publisher
	later   []func() // work that handlers deferred with Msg.Later; used only in the root publisher
	order   []int    // scratch space in which offerAll shuffles the members of a queue group
	pacing           // the long queues to wait for; used only in the outermost (root) publisher

	// These fields describe the batch: the messages published since the last flush. Only the root
	// publisher uses them. dirty lists the clients whose queues must be flushed.
	dirty    []*client
	batch    uint64
	outMsgs  uint64
	outBytes uint64
	own      int64 // bytes queued for the publishing client itself, as of the last message that it sent to itself in this batch

	// The message being routed.
	message
	several   bool         // the message may have more than one receiver
	skipSlow  bool         // receivers with a long queue refuse the message
	sawFull   bool         // see Delivery.NoteFull
	head      []byte       // start of the control line, "HMSG subject "; MSG uses head[1:]
	tail      []byte       // end of the control line for MSG, "[reply ]size\r\n"; built on first use
	hTail     []byte       // end of the control line for HMSG, "[reply ]header total\r\n"; built on first use
	blob      *slab        // header, data and line end, shared by the receivers
	bare      *slab        // data and line end without the header, shared by the receivers that do not support headers
	copies    []peerCopy   // the other servers that are to get the current message, one entry for each
	forwarded *Forwarded   // the argument of Peer.Forward, reused to avoid an allocation per message
	leaves    *leafRouting // the state for routing to and from leaves; nil until a message involves a leaf
	gathered  *gathering   // the state for receivers that take one copy; nil until a message has one
	msg       Msg
	scratch   []byte
	mapped    []byte // the subject after a mapping or an import
}

// Flags that describe a subject. They are computed once, and cached with its lookup in
// subject.Entry.Note.
const (
	noteValid     = 1 << iota // the subject is well-formed, so it can have receivers
	notePermitted             // the client may publish there
	noteLiteral               // no token looks like a wildcard
	noteReply                 // the subject begins with a gateway's ReplyPrefix
)

// maxCached is the number of subjects a publisher remembers.
const maxCached = 1024

// shareFrom is the message size in bytes from which the queues of several receivers refer to one
// shared buffer, instead of each getting a copy. A message for a single receiver is copied into
// that receiver's queue, unless it would fill at least half of one of the queue's pooled buffers.
const shareFrom = 8 << 10

// maxDepth limits how deeply routing may nest. Each handler that publishes, and each import that a
// message crosses, adds a level.
const maxDepth = 32

func newPublisher(a *Account, c *client) *Publisher {
	p := &Publisher{client: c}
	p.root = p
	p.setAccount(a)
	return p
}

// setAccount makes p publish in the account a.
func (p *Publisher) setAccount(a *Account) {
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
		if _, ok := a.srv.parseReply(subj); ok {
			note |= noteReply
		}
		if c == nil || a.srv.mayPublish(c.perms.Load(), subj) {
			note |= notePermitted
		}
		return note
	})
}

// forget drops p's references to receivers, so that closed clients can be garbage collected.
func (p *Publisher) forget() {
	p.cache.Forget()
	p.child = nil
}

// NewPublisher returns a new Publisher.
func (a *Account) NewPublisher() *Publisher { return newPublisher(a, nil) }

// NewPublisherFor returns a Publisher whose messages handlers treat as requests from the client c.
// No permissions are checked.
func (a *Account) NewPublisherFor(c *ClientInfo) *Publisher {
	p := newPublisher(a, nil)
	p.base = provenance{sender: c, request: true}
	return p
}

// Publish is [Account.Publish], but the message is sent at the next Flush.
func (p *Publisher) Publish(subj, reply string, hdr, data []byte) {
	p.PublishBytes(bytesOf(subj), bytesOf(reply), hdr, data)
}

// PublishBytes is [Account.PublishBytes], but the message is sent at the next Flush.
func (p *Publisher) PublishBytes(subj, reply, hdr, data []byte) {
	e := p.cache.Lookup(subj) // empty if the subject is malformed, as a client's reply subject may be
	p.route(e, &message{p.base, subj, subj, reply, hdr, data})
}

// Deliver sends a message to the subscribers and queue groups of the subject named by the parameter
// to, but they see subj as its subject. JetStream uses it to deliver stored messages to an inbox.
// The message is sent at the next Flush.
func (p *Publisher) Deliver(to, subj string, reply, hdr, data []byte) {
	e := p.cache.Lookup(bytesOf(to))
	p.route(e, &message{p.base, bytesOf(to), bytesOf(subj), reply, hdr, data})
}

// Flush sends the messages published since the last Flush. It does not block on clients: a
// goroutine writes whatever a socket does not accept at once.
func (p *Publisher) Flush() { p.flush(false) }

// route delivers m to the receivers in e, the subscriptions that match m.to. Receivers see the
// subject m.subj. route reports whether any receiver took the message.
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
		if m.src.groupsOnly && !hasGroups(d) {
			continue
		}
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

// begin makes m the message that p is currently routing.
func (p *Publisher) begin(m *message) {
	p.message = *m
	p.head = append(append(append(p.head[:0], "HMSG "...), m.subj...), ' ')
	p.tail, p.hTail = p.tail[:0], p.hTail[:0]
}

// end sends the current message to the receivers that take one copy, such as peers and leaves, and
// clears it.
func (p *Publisher) end() {
	if p.gathered != nil {
		p.deliverGathered()
	}
	if len(p.copies) > 0 {
		p.forward()
	}
	if p.leaves != nil {
		p.sendToLeaves()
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

// nested returns the publisher that handlers use to publish while p is calling them.
func (p *Publisher) nested() *Publisher {
	if p.child == nil {
		p.child = newPublisher(p.acc, nil)
		p.child.parent = p
	}
	p.child.root, p.child.depth, p.child.base.noBackpressure = p.root, p.depth+1, p.src.noBackpressure
	return p.child
}

// flush writes the queues of the clients that got messages since the last flush. If hold is true,
// it also waits briefly for a receiver that is far behind.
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

// endBatch resets the publisher after a flush, and adds its deliveries to the account's counters.
func (p *Publisher) endBatch() {
	clear(p.dirty)
	if cap(p.dirty) > 4096 {
		p.dirty = nil
	}
	p.dirty = p.dirty[:0]
	if !p.paced {
		p.backlogs = nil
	}
	p.batch++
	p.own = 0
	p.count()
}

// count adds the messages and bytes that were sent to clients since the last flush to the account's
// counters.
func (p *Publisher) count() {
	if p.outMsgs > 0 {
		p.acc.outMsgs.Add(p.outMsgs)
		p.acc.outBytes.Add(p.outBytes)
		p.outMsgs, p.outBytes = 0, 0
	}
}

// Error sends the client a protocol error ("-ERR 'text'") and keeps the connection open. It may be
// called at any time.
func (c *ClientInfo) Error(text string) {
	if c.c != nil {
		c.c.sendErr(text)
	}
}
