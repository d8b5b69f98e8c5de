package mqtt

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
)

// outbox holds the messages that wait for a client, and those that it has yet to acknowledge. A
// persistent session has its own messages in flight, so only QoS 0 passes its outbox.
type outbox struct {
	c      *conn
	window int         // as agreed at CONNECT; see conn.window
	busy   atomic.Bool // live messages must wait
	merger *merger     // is set before the first subscription

	mu          sync.Mutex
	holds       int       // see hold
	waiting     []waiter  // oldest first
	bytes       int64     // the size of the waiting messages
	moved       time.Time // when the oldest waiting message became the oldest
	flights     map[uint16]flight
	flightBytes int64
	lastID      uint16
	sent        uint64      // the number of messages that were put in flight
	completed   int64       // the number of flights that have ended
	resend      *time.Timer // set while messages in flight may need a resend
	changed     signal      // the window has room, or fewer messages wait
	closed      bool
	borrows     bool // see Options.Lent
}

// waiter is a live message that waits for the window, for its turn, or behind retained messages.
type waiter struct {
	delivery
	since    time.Time
	original string // see [broker.Delivery.Original]
	turn     turn
}

// flight is a message at QoS 1 or 2 that the client has not fully acknowledged.
type flight struct {
	awaits  packet.Type // PUBACK, PUBREC or PUBCOMP
	live    bool        // the message is no retained one, and the client has not confirmed it
	isOffer bool        // see offers.go
	// The other fields serve resends and shared subscriptions, until PUBACK or PUBREC.
	msg      *message
	queue    string // see delivery
	waited   time.Duration
	retain   bool
	fromLeaf bool
	order    uint64
	sent     time.Time
}

const (
	// Publishers wait briefly for a client for which more than slowFrom bytes are waiting.
	slowFrom = 1 << 20
	// They do not wait for a client that has taken no message for stuckAfter.
	stuckAfter = 250 * time.Millisecond
)

// offer sends the live message d, or lets it wait. It reports whether the client will get it.
func (o *outbox) offer(in *broker.Delivery, l *live, d delivery) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case o.closed:
		return false
	case !o.busy.Load() && o.takes(&d):
		o.assignID(&d)
		if !o.c.sendLive(in, l, &d) {
			return false
		}
		if o.keeps(&d) {
			d.message = l.keep(in)
		}
		o.track(&d)
		o.noteLoan(in, &d)
		return true
	case in.Choosy():
		return false
	}
	return o.enqueue(in, l, d, turn{})
}

// enqueue lets d wait, unless the client is too slow. The caller holds o.mu.
func (o *outbox) enqueue(in *broker.Delivery, l *live, d delivery, t turn) bool {
	if o.bytes > o.c.client.MaxPending() {
		o.closed = true
		o.c.client.CloseSlow()
		return false
	}
	d.message = l.keep(in)
	d.subIDs = slices.Clone(d.subIDs)
	now := time.Now()
	if len(o.waiting) == 0 {
		o.moved = now
	}
	o.waiting = append(o.waiting, waiter{d, now, in.Original(), t})
	o.busy.Store(true)
	o.noteLoan(in, &d)
	o.bytes += d.size()
	if o.bytes > slowFrom && now.Sub(o.moved) < stuckAfter {
		in.HoldBack(o)
	}
	return true
}

// noteLoan is called for each live message that the client takes. The caller holds o.mu.
func (o *outbox) noteLoan(in *broker.Delivery, d *delivery) {
	if d.queue == "" || o.borrows {
		return
	}
	if _, passed := mqttsession.Passed(in.Header); passed {
		o.setBorrows(true)
	}
}

// setBorrows reports a change to [Options.Lent]. The caller holds o.mu.
func (o *outbox) setBorrows(borrows bool) {
	report, was := o.c.opts.Lent, o.borrows
	o.borrows = borrows
	switch {
	case report == nil || borrows == was:
	case borrows:
		report(1)
	default:
		report(-1)
	}
}

// endLoans is called when the closed connection has passed its shared messages on.
func (o *outbox) endLoans() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.setBorrows(false)
}

// takes reports whether the window has room for d. The caller holds o.mu.
func (o *outbox) takes(d *delivery) bool {
	if d.qos == 0 {
		return true
	}
	if d.qos == 2 && !takesQoS2(o.c, o.flights) {
		return false
	}
	return len(o.flights) < o.c.window() && o.flightBytes <= o.c.client.MaxPending()/2
}

// assignID gives d a packet identifier that is not in flight, if it needs one. The caller holds o.mu.
func (o *outbox) assignID(d *delivery) {
	for used := d.qos > 0; used; {
		o.lastID = max(o.lastID+1, 1)
		d.id = o.lastID
		_, used = o.flights[d.id]
	}
}

// keeps reports whether the message of d is needed after it was sent.
func (o *outbox) keeps(d *delivery) bool {
	mayResend := d.qos == 1 && o.c.resends()
	mayPassOn := d.qos > 0 && d.queue != ""
	return mayResend || mayPassOn
}

// track records that d was sent, and may keep d.message. The caller holds o.mu.
func (o *outbox) track(d *delivery) {
	if d.qos == 0 {
		return
	}
	f := flight{awaits: packet.Puback, live: !d.fromRetained}
	if d.qos == 2 {
		f.awaits = packet.Pubrec
	}
	if o.keeps(d) {
		o.sent++
		f.queue = d.queue
		f.waited = d.waited
		f.fromLeaf = d.fromLeaf
		f.msg = d.message
		f.retain = d.retain
		f.order = o.sent
		f.sent = time.Now()
		o.flightBytes += d.size()
		if o.resend == nil && o.c.resends() {
			o.resend = time.AfterFunc(o.c.opts.AckWait, o.resendOverdue)
		}
	}
	if o.flights == nil {
		o.flights = make(map[uint16]flight)
	}
	o.flights[d.id] = f
}

// launch sends d, for which the window has room. The caller holds o.mu.
func (o *outbox) launch(d *delivery) {
	o.assignID(d)
	if o.c.send(d) {
		o.track(d)
	}
}

// launchWaiting sends the waiting message at index i. The caller holds o.mu, and calls drain later.
func (o *outbox) launchWaiting(i int) {
	w := o.waiting[i]
	copy(o.waiting[1:], o.waiting[:i])
	o.waiting[0], o.waiting = waiter{}, o.waiting[1:]
	o.bytes -= w.size()
	o.moved = time.Now()
	w.waited = o.moved.Sub(w.since)
	o.launch(&w.delivery)
}

// drain sends the waiting messages for which the window has room. The caller holds o.mu.
func (o *outbox) drain() {
	if o.holds == 0 {
		o.launchOffers()
	}
	for o.holds == 0 && len(o.waiting) > 0 {
		first := &o.waiting[0]
		if !o.takes(&first.delivery) || !o.merger.admits(first) {
			break
		}
		o.launchWaiting(0)
	}
	if len(o.waiting) == 0 {
		o.waiting = nil
		o.busy.Store(o.holds > 0)
		o.setBorrows(o.borrows && (len(o.flights) > 0 || o.closed))
	}
	if o.bytes <= slowFrom/2 || o.holds > 0 {
		o.changed.raise()
	}
}

// withdraw removes and returns the waiting messages that match.
func (o *outbox) withdraw(match func(*waiter) bool) (list []delivery) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.waiting = slices.DeleteFunc(o.waiting, func(w waiter) bool {
		gone := match(&w)
		if gone {
			w.waited = time.Since(w.since)
			list = append(list, w.delivery)
			o.bytes -= w.size()
		}
		return gone
	})
	if len(list) > 0 {
		o.drain()
	}
	return list
}

// onAck handles the client's PUBACK, PUBREC or PUBCOMP.
func (o *outbox) onAck(p *packet.Packet) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	f, known := o.flights[p.ID]
	repeatsPubrec := p.Type == packet.Pubrec && f.awaits == packet.Pubcomp
	switch {
	case !known: // a resend may have caused a second acknowledgement
		if p.Type == packet.Pubrec && !p.Reason.Failed() {
			o.c.sendAck(packet.Pubrel, p.ID, packet.PacketIDNotFound)
		}
		return nil
	case p.Type != f.awaits && !repeatsPubrec:
		return breach(packet.ProtocolError, "the client sent %v for a message that awaits %v", p.Type, f.awaits)
	}
	if f.isOffer {
		o.c.offers.answer(p)
	}
	if f.msg != nil {
		o.flightBytes -= f.msg.size()
	}
	if p.Type == packet.Pubrec && !p.Reason.Failed() {
		o.flights[p.ID] = flight{awaits: packet.Pubcomp}
		o.c.sendAck(packet.Pubrel, p.ID, packet.Success)
	} else {
		delete(o.flights, p.ID)
		o.completed++
	}
	o.drain()
	return nil
}

// resendOverdue repeats the QoS 1 messages that an MQTT 3 client has not acknowledged within ack_wait.
func (o *outbox) resendOverdue() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.resend = nil
	if o.closed || len(o.flights) == 0 {
		return
	}
	now, wait := time.Now(), o.c.opts.AckWait
	next := wait
	congested := o.c.client.Congested() // the packets may still be in the queue
	for _, id := range o.inOrder() {
		f := o.flights[id]
		switch left := wait - now.Sub(f.sent); {
		case f.awaits != packet.Puback, f.isOffer:
			continue
		case left > 0:
			next = min(next, max(left, wait/8))
			continue
		case congested:
		default:
			o.c.send(&delivery{message: f.msg, qos: 1, retain: f.retain, dup: true, id: id})
		}
		f.sent = now
		o.flights[id] = f
	}
	o.resend = time.AfterFunc(next, o.resendOverdue)
}

// inOrder returns the identifiers in flight, oldest first. The caller holds o.mu.
func (o *outbox) inOrder() []uint16 {
	return slices.SortedFunc(maps.Keys(o.flights), func(a, b uint16) int {
		return cmp.Compare(o.flights[a].order, o.flights[b].order)
	})
}

// hold makes live messages wait until release is called, so that SUBACK and retained messages go first.
func (o *outbox) hold() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.holds++
	o.busy.Store(true)
}

func (o *outbox) release() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.holds--
	o.drain()
}

// sendAhead sends d before the live messages that are on hold. It blocks until the window and the
// client's queue have room, so the read loop must not call it. d.message must stay valid. It reports
// false if the connection has ended.
func (o *outbox) sendAhead(d *delivery) bool {
	if !o.c.client.AwaitRoom() {
		return false
	}
	tryLaunch := func() bool {
		room := !o.closed && o.takes(d)
		if room {
			o.launch(d)
		}
		return room
	}
	return o.changed.await(&o.mu, tryLaunch, o.c.client.Context().Done())
}

// Behind implements [broker.QueueingProtocol].
func (c *conn) Behind() (behind bool, moved time.Time) {
	c.outbox.mu.Lock()
	defer c.outbox.mu.Unlock()
	return c.outbox.bytes > slowFrom, c.outbox.moved
}

// ClientID implements [broker.QueueingProtocol].
func (c *conn) ClientID() string { return c.id }

// Await implements [broker.Backlog].
func (o *outbox) Await(w broker.Wait) {
	o.mu.Lock()
	short, changed := o.bytes <= slowFrom/2, o.changed.next()
	o.mu.Unlock()
	if short {
		return
	}
	t := time.NewTimer(w.Patience)
	defer t.Stop()
	select {
	case <-changed:
	case <-t.C:
	case <-w.Done:
	}
}

// Full implements [broker.Backlog]. A client that stays behind is disconnected instead.
func (o *outbox) Full() bool { return false }

// remains is what a closed connection has not acknowledged of its live messages at QoS 1 and 2.
type remains struct {
	shared       []delivery // dup is set in those that were sent
	sent, unsent int        // count the others
}

func (o *outbox) close() (r remains) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.resend != nil {
		o.resend.Stop()
	}
	for _, id := range o.inOrder() {
		if f := o.flights[id]; f.queue != "" {
			d := delivery{
				message:  f.msg,
				qos:      1,
				dup:      true,
				queue:    f.queue,
				fromLeaf: f.fromLeaf,
				waited:   f.waited + time.Since(f.sent),
			}
			if f.awaits == packet.Pubrec {
				d.qos = 2
			}
			r.shared = append(r.shared, d)
		} else if f.live {
			r.sent++
		}
	}
	for _, w := range o.waiting {
		w.waited = time.Since(w.since)
		if w.queue != "" {
			r.shared = append(r.shared, w.delivery)
		} else if w.qos > 0 && !w.expired() {
			r.unsent++
		}
	}
	o.closed = true
	o.waiting = nil
	o.bytes = 0
	o.flights = nil
	o.changed.raise()
	return r
}
