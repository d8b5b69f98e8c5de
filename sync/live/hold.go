package live

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/nats/broker"
	"petiole/sync/live/flight"
	"petiole/sync/live/lanes"
	"petiole/sync/live/traffic"
)

// holdTime is how long messages wait for the next connection after a planned end.
const holdTime = 10 * time.Second

// port is a link's place in the broker. It outlives the link if a hold passes it to the next one. The
// broker gives a leaf one copy of each message, so the two links' subscriptions may overlap.
type port struct {
	leaf *broker.Leaf
	link atomic.Pointer[Link]
	hold atomic.Pointer[hold] // takes all messages if it is set
}

func newPort(l *Link, account *broker.Account, o broker.LeafOptions, h *hold) *port {
	p := new(port)
	p.link.Store(l)
	p.hold.Store(h)
	o.Send, o.Refuses, o.Congested = p.send, p.refuses, p.congested
	o.Crowded = func() <-chan struct{} { return p.link.Load().lanes.Crowded() }
	p.leaf = account.NewLeaf(o)
	return p
}

func (p *port) send(m *broker.LeafMsg) {
	if h := p.hold.Load(); h == nil || !h.add(m, traffic.Route{}) {
		p.link.Load().send(m)
	}
}

func (p *port) refuses(m *broker.LeafMsg) string {
	if h := p.hold.Load(); h != nil && h.from == nil {
		return ""
	}
	l := p.link.Load()
	var r traffic.Route
	l.route(m, &r)
	if r.Refused != "" && l.countsRefusal(m, &r) {
		return ""
	}
	return r.Refused
}

func (p *port) congested(to []byte) <-chan struct{} {
	if h := p.hold.Load(); h != nil {
		return h.done
	}
	return p.link.Load().congested(to)
}

// hold keeps a link's subscriptions, and the messages that they get, from the planned end of a
// connection until the next one is ready. Take its mu before the lock of a link's lanes.
type hold struct {
	from    *Link // nil if that link was at another node
	port    *port
	tally   *traffic.CounterTree // counts drops at a hub, where onEnd passes them to the next connection
	parked  chan struct{}        // closed when from has closed
	done    chan struct{}        // closed when the hold has ended
	onEnd   func(h *hold, dropped uint64)
	memory  *lanes.Memory
	release sync.Once

	mu      sync.Mutex
	queue   lanes.Queue
	subs    []*broker.LeafSubscription // the old subscriptions
	next    *Link                      // the link that has taken the port; may be nil
	ending  bool                       // no link may take the port any more
	ended   bool
	dropped uint64
	flight  *flight.Flight // nil until the hold has an acknowledged MQTT message
	timer   *time.Timer
}

func newHold(from *Link, memory *lanes.Memory, t *traffic.CounterTree, onEnd func(*hold, uint64)) *hold {
	return &hold{
		from: from, tally: t, onEnd: onEnd, parked: make(chan struct{}), done: make(chan struct{}),
		queue: lanes.NewQueue(memory), memory: memory,
	}
}

// beginHold makes the link's queued and further messages wait for the next connection. It returns nil
// if the link has not started, or holds its messages already.
func (l *Link) beginHold(onEnd func(*hold, uint64)) *hold {
	l.work.Lock()
	defer l.work.Unlock()
	if l.port == nil || l.port.hold.Load() != nil || l.s.Context().Err() != nil {
		return nil
	}
	h := newHold(l, l.memory, nil, onEnd)
	if l.hub != nil {
		h.tally = &l.hub.total
	}
	h.port = l.port
	h.mu.Lock()
	defer h.mu.Unlock()
	l.held.Store(h)
	l.port.hold.Store(h)
	h.queue.Lost = l.lanes.HandOver(h.push)
	return h
}

// add takes a message. r is its route, or the zero value. add reports false if the hold has ended.
func (h *hold) add(m *broker.LeafMsg, r traffic.Route) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ended {
		return false
	}
	item := lanes.Item{Msg: m.Keep(), Route: r, Since: time.Now()}
	switch refused := h.queue.Refuses(m, item.Since); {
	case refused != "":
		h.drop(item, refused)
	case h.memory.Used() > h.memory.Limit.Load():
		h.drop(item, lanes.DropMemory)
	default:
		h.push(item)
	}
	return true
}

// push adds a message to the queue. The caller holds h.mu.
func (h *hold) push(m lanes.Item) {
	h.queue.Push(m)
	if h.flight == nil && traffic.IsPromised(m.Msg, &m.Route) {
		h.flight = h.port.link.Load().mqtt.mark.Begin()
	}
}

// drop counts a message that will not be sent. The caller holds h.mu.
func (h *hold) drop(m lanes.Item, reason string) {
	m.Route.Tally = h.tally
	if h.tally == nil {
		var r traffic.Route
		h.from.route(m.Msg, &r)
		m.Route.Tally = r.Tally
	}
	h.queue.Drop(m, reason, time.Now())
	h.dropped++
}

// park takes over the leaf's subscriptions, and starts to wait for the next link.
func (h *hold) park() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.subs = h.port.leaf.Detach()
	h.timer = time.AfterFunc(holdTime, h.end)
	close(h.parked)
}

// passTo gives the port to a new link in the account. It reports false if it cannot. h may be nil.
func (h *hold) passTo(l *Link, account *broker.Account) bool {
	if h == nil {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.timer == nil || h.ending || h.next != nil || h.port.leaf.Account() != account {
		return false
	}
	h.next = l
	return true
}

// await waits until the hold has ended, and reports false if ctx ends first. h may be nil.
func (h *hold) await(ctx context.Context) bool {
	if h == nil {
		return true
	}
	select {
	case <-h.done:
		return true
	case <-ctx.Done():
		return false
	}
}

// end gives the messages to the link that has taken the port, or drops them if there is none. Further
// calls do nothing.
func (h *hold) end() {
	h.release.Do(func() {
		h.mu.Lock()
		h.ending = true
		h.timer.Stop()
		next := h.next
		h.mu.Unlock()
		if next == nil {
			h.port.leaf.Close()
		}
		retire(h.subs) // first, because a consumer that waits for the hold may have lost its right
		for batch := h.take(next); len(batch) > 0; batch = h.take(next) {
			for _, m := range batch {
				if m.Route.Write {
					next.enqueue(m.Msg, m.Route)
				} else {
					next.send(m.Msg)
				}
			}
		}
		h.flight.End(true)
		h.onEnd(h, h.dropped)
		close(h.done)
	})
}

// take returns the messages for next, which may be nil. If there are none, the hold ends.
func (h *hold) take(next *Link) (batch []lanes.Item) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for h.queue.Len() > 0 {
		switch m := h.queue.Pop(); {
		case next == nil:
			h.drop(m, traffic.DropClosed)
		default:
			batch = append(batch, m)
		}
	}
	if len(batch) == 0 && next != nil {
		next.lanes.RefuseObjects(h.queue.Lost)
		h.port.link.Store(next)
		h.port.hold.Store(nil)
	}
	h.ended = len(batch) == 0
	return batch
}
