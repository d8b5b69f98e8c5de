package live

import (
	"bytes"
	"sync"
	"time"

	"petiole/internal/broker"
	"petiole/internal/varint"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
)

// A small message costs more as an item of a queue than its bytes do. So in a burst only the first
// message is an item. The next ones of the same entry join that item's pack, in their wire form. They
// are sent or dropped with it.

const (
	packSize  = traffic.PartSize / 2  // bounds the size of an item with its pack, in bytes
	maxPacked = packSize / 4          // a larger message is always an item
	packTime  = 10 * time.Millisecond // how long an item takes more messages; they expire that much too early at most
)

// pack holds the messages that follow an item of a queue.
type pack struct {
	wire  []byte // as in a frame of [frame.TypeMessages]
	count int
	size  int // what they count towards the queue's limit; more than len(wire)
}

// memory returns what the pack counts towards the limit of all queues.
func (p *pack) memory() int { return cap(p.wire) + p.count*packedBytes }

var packBuffers = sync.Pool{New: func() any { return new([packSize]byte) }}

// isPackable reports whether the link needs nothing of a queued message but its wire form.
func isPackable(m *broker.LeafMsg, r *traffic.Route) bool {
	switch {
	case r.Entry == nil, r.Refused != "", isBulk(r.Urgency):
	case len(m.Reply) > 0, len(m.Data) == 0 && !m.Request: // the lane's codec tags reply subjects, also in heartbeats
	case len(m.To) > 0, len(m.Groups) > 0, m.GroupsOnly:
	case m.Shared(), traffic.IsPromised(m, r):
	default:
		return m.Size() <= maxPacked
	}
	return false
}

// pack adds a message to the last item of its lane. It reports false if the message must take the way
// of [Link.enqueue], which makes all decisions to drop one.
func (l *Link) pack(m *broker.LeafMsg, r *traffic.Route) bool {
	if !isPackable(m, r) || traffic.Exceeds(m, false, int(l.peerLimit.Load())) {
		return false
	}
	l.mu.Lock()
	ln := l.lanes[r.Urgency]
	packed := ln != nil && !l.closed && ln.pack(m, r)
	l.mu.Unlock()
	l.memory.shed()
	return packed
}

// pack adds a packable message to the last item, and reports whether that has taken it.
func (q *queue) pack(m *broker.LeafMsg, r *traffic.Route) bool {
	if len(q.items) == 0 {
		return false
	}
	last, size := &q.items[len(q.items)-1], m.Size()+queuedOverhead
	p := &last.pack
	switch {
	case last.route.Entry != r.Entry, last.msg.Paced, last.msg.Foreign != m.Foreign:
		return false
	case last.size()+size > packSize, p.count > 0 && cap(p.wire) < packSize: // it is full, or has shrunk
		return false
	case time.Since(last.since) > packTime, q.bytes+size > minQueued && q.refuses(m, last.since) != "":
		return false
	}
	if p.count == 0 {
		p.wire = packBuffers.Get().(*[packSize]byte)[:0]
		q.memory.used.Add(packSize)
	}
	f := frame.Message{Channel: r.Channel, Subject: m.Subject[r.Strip:], Header: m.Header, Data: m.Data, Request: m.Request, Exported: m.Exported}
	p.wire = append(f.AppendHead(p.wire), m.Data...)
	p.count++
	p.size += size
	q.bytes += size
	q.memory.used.Add(packedBytes)
	return true
}

// shrink moves a pack that takes no more messages out of a buffer that is much too large. It returns
// the bytes that this frees.
func (p *pack) shrink() int {
	if cap(p.wire) < packSize || len(p.wire) >= packSize*3/4 {
		return 0
	}
	small := bytes.Clone(p.wire)
	p.recycle()
	p.wire = small
	return packSize - cap(small)
}

// recycle gives up the pack's buffer.
func (p *pack) recycle() {
	if cap(p.wire) == packSize {
		packBuffers.Put((*[packSize]byte)(p.wire[:packSize]))
	}
	p.wire = nil
}

// unpack returns an item for each message of m, which has left its queue.
func (m queued) unpack() []queued {
	items := []queued{{msg: m.msg, route: m.route, since: m.since}}
	var f frame.Message
	for in := varint.NewReader(m.pack.wire); in.Len() > 0; {
		_ = f.Decode(&in) // cannot fail: queue.pack has encoded it
		msg := broker.LeafMsg{
			Subject: append([]byte(m.route.Entry.LocalPrefix), f.Subject...), Header: f.Header, Data: f.Data,
			Request: f.Request, Exported: f.Exported, Foreign: m.msg.Foreign,
		}
		items = append(items, queued{msg: msg.Keep(), route: m.route, since: m.since})
	}
	return items
}
