package lanes

import (
	"bytes"
	"sync"
	"time"

	"petiole/internal/base/varint"
	"petiole/internal/nats/broker"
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
	case m.Shared(), traffic.IsPromised(m, r), traffic.IsState(m, r):
	default:
		return m.Size() <= maxPacked
	}
	return false
}

// Pack adds a message to the last item of its lane. It reports false if the message must take the way
// of [Set.Offer], because Pack drops nothing. peerLimit is the peer's max_payload.
func (s *Set) Pack(m *broker.LeafMsg, r *traffic.Route, peerLimit int) bool {
	if !isPackable(m, r) || traffic.Exceeds(m, false, peerLimit) {
		return false
	}
	s.mu.Lock()
	ln := s.lanes[r.Urgency]
	packed := ln != nil && !s.closed && ln.pack(m, r)
	s.mu.Unlock()
	s.memory.Shed()
	return packed
}

// pack adds a packable message to the last item, and reports whether that has taken it.
func (q *Queue) pack(m *broker.LeafMsg, r *traffic.Route) bool {
	if len(q.items) == 0 {
		return false
	}
	last, size := &q.items[len(q.items)-1], m.Size()+QueuedOverhead
	p := &last.pack
	switch {
	case last.Route.Entry != r.Entry, last.Msg.Paced, last.Msg.Foreign != m.Foreign:
		return false
	case last.Size()+size > packSize, p.count > 0 && cap(p.wire) < packSize: // it is full, or has shrunk
		return false
	case time.Since(last.Since) > packTime, q.bytes+size > MinQueued && q.Refuses(m, last.Since) != "":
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
func (m Item) unpack() []Item {
	items := []Item{{Msg: m.Msg, Route: m.Route, Since: m.Since}}
	var f frame.Message
	for in := varint.NewReader(m.pack.wire); in.Len() > 0; {
		_ = f.Decode(&in) // cannot fail: queue.pack has encoded it
		msg := broker.LeafMsg{
			Subject: append([]byte(m.Route.Entry.LocalPrefix), f.Subject...), Header: f.Header, Data: f.Data,
			Request: f.Request, Exported: f.Exported, Foreign: m.Msg.Foreign,
		}
		items = append(items, Item{Msg: msg.Keep(), Route: m.Route, Since: m.Since})
	}
	return items
}
