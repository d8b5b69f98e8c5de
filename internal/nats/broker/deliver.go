package broker

import (
	"slices"
	"strconv"
)

// deliver queues the message for the client.
func (s *clientSub) deliver(p *Publisher) bool {
	if s.foreign != nil {
		return s.foreign.deliver(p)
	}
	c := s.c
	if c == p.client && !c.echo && !p.src.status {
		return false
	}
	if s.filter.Load() && c.perms.Load().withholds(p, s.queue) {
		return false
	}
	head, tail, hdr := p.head[1:], p.tail, p.hdr
	shared := &p.bare
	if len(hdr) > 0 && c.headers.Load() {
		if len(p.hTail) == 0 {
			b := append(strconv.AppendInt(p.replyPart(p.hTail), int64(len(hdr)), 10), ' ')
			p.hTail = append(strconv.AppendInt(b, int64(len(hdr)+len(p.data)), 10), "\r\n"...)
		}
		head, tail, shared = p.head, p.hTail, &p.blob
	} else {
		hdr = nil
		if len(p.tail) == 0 {
			tail = append(strconv.AppendInt(p.replyPart(tail), int64(len(p.data)), 10), "\r\n"...)
			p.tail = tail
		}
	}
	size := len(hdr) + len(p.data)
	line := len(head) + len(s.sid) + 1 + len(tail)
	share := size >= shareFrom && (p.several || size >= maxTail/2)
	if share && *shared == nil {
		b := newSlab(size + len(lineEnd))
		b.b = append(append(append(b.b, hdr...), p.data...), lineEnd...)
		*shared = b
	}

	o := &c.out
	o.mu.Lock()
	if p.skipSlow && o.pending >= c.srv.stallFrom {
		o.mu.Unlock()
		return false
	}
	if o.closed || s.closed.Load() || s.max > 0 && s.delivered >= s.max {
		o.mu.Unlock()
		return false
	}
	set := c.srv.set.Load()
	if set.NoStall && p.client != nil && o.pending > set.MaxPending/4*3 {
		o.mu.Unlock()
		return false
	}
	if !o.takes(line+size+len(lineEnd), set.MaxPending) {
		o.closed = true
		o.mu.Unlock()
		go c.disconnect(errSlowPending)
		return false
	}
	n := line
	if !share {
		n += size + len(lineEnd)
	}
	b := o.room(n)
	b = b[copy(b, head):]
	b = b[copy(b, s.sid):]
	b[0] = ' '
	b = b[1:]
	b = b[copy(b, tail):]
	if share {
		o.share(*shared)
	} else {
		b = b[copy(b, hdr):]
		b = b[copy(b, p.data):]
		b[0], b[1] = '\r', '\n'
	}
	if p.root.client == c {
		p.root.own = o.pending
	}
	o.msgs++
	o.bytes += uint64(size)
	s.delivered++
	last := s.delivered == s.max
	if len(p.reply) > 0 {
		c.expectResponse(p.reply, p.shownReply())
	}
	p.touch(c)
	o.mu.Unlock()
	if set.Trace {
		c.trace("->>", slices.Concat(head, s.sid, []byte(" "), tail))
	}
	p.root.outMsgs++
	p.root.outBytes += uint64(size)
	if last {
		c.unsubscribe(s, true)
	}
	return true
}

// expectResponse prepares for the client's response to a message whose reply subject it sees as
// shown. The caller holds c.out.mu.
func (c *client) expectResponse(reply, shown []byte) {
	if len(shown) != len(reply) {
		c.out.returns.add(reply, len(shown))
	}
	if perms := c.perms.Load(); perms != nil && perms.responses != nil {
		perms.expect(shown)
	}
}

func (p *Publisher) replyPart(b []byte) []byte {
	if len(p.reply) > 0 {
		return p.appendReply(b) // the slow path is a separate function, so that replyPart can be inlined
	}
	return b
}

func (p *Publisher) appendReply(b []byte) []byte { return append(append(b, p.shownReply()...), ' ') }

// touch records that c's queue must be flushed when p has finished its current batch of messages.
// The caller holds c.out.mu.
func (p *Publisher) touch(c *client) {
	r := p.root
	if c.out.by != r || c.out.batch != r.batch {
		c.out.by, c.out.batch, c.out.noBackpressure = r, r.batch, true
		r.dirty = append(r.dirty, c)
	}
	c.out.noBackpressure = c.out.noBackpressure && p.src.noBackpressure
}
