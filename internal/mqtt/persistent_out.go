package mqtt

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/topic"
)

// outbound sends the packets that the session has put in flight. The session chooses their
// identifiers, and they are durable before they are sent.
type outbound struct {
	c *conn

	mu      sync.Mutex
	flights map[uint16]storedFlight // what this connection has sent
	sent    uint64                  // the number of flights so far
	pumping bool                    // the goroutine pump runs
	again   bool                    // pump has to look once more
	full    bool                    // pump has stopped because the window is full
	overdue []uint16                // the messages that pump has to send again
	resend  *time.Timer             // set while packets in flight may need a resend
	changed signal                  // pump has stopped, a copy is sent or acknowledged, or a QoS 2 flight has ended
	closed  bool

	// See offers.go.
	fetched bool   // the session has given its first packets
	lastID  uint16 // the identifier of its latest one

	// See persistent_copies.go.
	copies map[uint16]int64 // the sizes of the retained messages in flight
	unsent int              // pushed messages that pump has yet to send
}

type storedFlight struct {
	awaits  packet.Type // PUBACK, PUBREC or PUBCOMP; PUBREL while the client's PUBREC is not durable
	order   uint64
	sent    time.Time
	isOffer bool // the session does not know it; see offers.go
}

// wake makes pump look for deliveries.
func (o *outbound) wake() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.wakeLocked()
}

func (o *outbound) wakeLocked() {
	o.again, o.full = true, false
	if !o.pumping {
		o.pumping = true
		go o.pump()
	}
}

// pump sends deliveries until none is left. An idle connection has no such goroutine.
func (o *outbound) pump() {
	c := o.c
	for c.client.AwaitRoom() {
		o.mu.Lock()
		o.launchOffers()
		room := c.window() - len(o.flights)
		overdue := o.overdue
		o.again, o.overdue = false, nil
		o.mu.Unlock()
		err := o.sendAgain(overdue)
		var list []mqttsession.Delivery
		asked := time.Now()
		if err == nil {
			list, err = c.session.Fetch(room)
		}
		if err != nil {
			c.Ended(err)
			return
		}
		if room > 0 {
			c.outbox.merger.noteFetch(list, asked)
		}
		if len(list) > 0 {
			o.sendAll(list, asked)
		} else if o.rest(room) {
			return
		}
	}
}

// rest reports whether pump may stop after it has fetched nothing for a window with that much room.
func (o *outbound) rest(room int) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.fetched = true
	windowOpened := room <= 0 && len(o.flights) < o.c.window()
	if o.again || windowOpened || o.hasRoomForOffer() {
		return false
	}
	o.pumping, o.full = false, room <= 0
	o.changed.raise()
	return true
}

// awaitDrained blocks until all packets in flight are sent, and the window has room. It reports false
// if the connection has ended.
func (o *outbound) awaitDrained() bool {
	o.wake()
	drained := func() bool { return !o.pumping && !o.full }
	return o.changed.await(&o.mu, drained, o.c.client.Context().Done())
}

// sendAll sends the result of the fetch at the time asked.
func (o *outbound) sendAll(list []mqttsession.Delivery, asked time.Time) {
	var u mqttsession.Update
	for i := range list {
		if !o.awaitTurn(&list[i], &u) {
			return
		}
		o.c.outbox.merger.before(&list[i], asked)
		o.send(&list[i], &u)
		o.c.outbox.merger.after(&list[i], asked)
	}
	o.propose(&u)
}

// awaitTurn blocks while d would exceed [qos2Window]. It first proposes u, whose flights cannot end otherwise.
// It reports false if the connection has ended.
func (o *outbound) awaitTurn(d *mqttsession.Delivery, u *mqttsession.Update) bool {
	if d.QoS != 2 || d.Step != mqttsession.StepPublish {
		return true
	}
	hasRoom := func() bool { return takesQoS2(o.c, o.flights) }
	o.mu.Lock()
	due := hasRoom()
	o.mu.Unlock()
	if due {
		return true
	}
	skipped := *u
	*u = mqttsession.Update{}
	o.propose(&skipped)
	return o.changed.await(&o.mu, hasRoom, o.c.client.Context().Done())
}

// propose records the deliveries that were skipped.
func (o *outbound) propose(u *mqttsession.Update) {
	switch {
	case len(u.Received)+len(u.Declined) > 0:
		o.c.propose(u, func() { o.sendPubrel(u.Received) })
	case len(u.Completed) > 0:
		o.c.session.Update(u, nil)
	}
}

// send sends one delivery. If that ends or skips it, send adds the change to u.
func (o *outbound) send(d *mqttsession.Delivery, u *mqttsession.Update) {
	out, declined := o.prepare(d)
	if declined {
		o.decline(d, u)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.flights[d.Packet].isOffer { // the session has gone half its circle since; a new connection has neither flight
		o.c.Ended(mqttsession.ErrUnavailable)
		return
	}
	o.fetched, o.lastID = true, cmp.Or(d.Packet, o.lastID)
	sent := out != nil && o.c.send(out)
	if d.Retained {
		o.noteCopy(d, sent)
	}
	switch {
	case d.Packet == 0:
	case d.Step == mqttsession.StepRelease:
		o.track(d.Packet, packet.Pubcomp)
		o.c.sendAck(packet.Pubrel, d.Packet, packet.Success)
	case sent && d.QoS == 1:
		o.track(d.Packet, packet.Puback)
	case sent && d.QoS == 2:
		o.track(d.Packet, packet.Pubrec)
	default:
		o.skip(d, u)
	}
}

// decline leaves a shared message to the other members. The caller holds no lock.
func (o *outbound) decline(d *mqttsession.Delivery, u *mqttsession.Update) {
	c := o.c
	if d.Packet != 0 {
		u.Declined = append(u.Declined, d.Packet)
	} else if passed, _ := c.session.PassOn(d); !passed { // after an error the next Fetch fails too
		c.srv.dropped(DropShared, "account", c.acc.Name(), "filter", d.Share, "subject", d.Subject)
	}
}

// skip ends a delivery that awaits no acknowledgement. The caller holds o.mu.
func (o *outbound) skip(d *mqttsession.Delivery, u *mqttsession.Update) {
	o.releaseCopy(d.Packet)
	if d.QoS == 2 && d.Dup { // the client may hold the identifier until PUBREL
		o.track(d.Packet, packet.Pubrel)
		u.Received = append(u.Received, d.Packet)
	} else {
		delete(o.flights, d.Packet)
		u.Completed = append(u.Completed, d.Packet)
	}
}

// prepare returns the PUBLISH for d, or nil if the client gets none. declined reports that another member
// of the shared subscription may be able to get the message.
func (o *outbound) prepare(d *mqttsession.Delivery) (out *delivery, declined bool) {
	c := o.c
	if d.Step != mqttsession.StepPublish {
		return nil, d.Step == mqttsession.StepDecline
	}
	var group string
	if d.Share != "" {
		f, _ := topic.ParseFilter(d.Share) // it was valid when it was stored
		group = f.Share
		if d.Subject[0] == '$' && f.Subject[0] != '$' { // the filter begins with a wildcard, so no member may get it
			return nil, false
		}
		if !c.client.MayReceive(d.Subject, group) {
			return nil, true
		}
		if d.Packet == 0 && c.stored.denies(d.Share, d.Subject) {
			return nil, true
		}
	}
	if d.Share == "" && !d.Retained && c.withholds(d) {
		return nil, false
	}
	m := c.storedMessage(&d.Message, group, d.Retained)
	if m == nil {
		return nil, false
	}
	out = &delivery{
		message:      m,
		qos:          d.QoS,
		id:           d.Packet,
		dup:          d.Dup,
		subIDs:       d.IDs,
		waited:       d.Waited,
		fromRetained: d.Retained,
		retain:       d.Retained || d.RetainAsPublished && m.retain,
	}
	if d.Share != "" && !out.expired() && !c.fits(out, len(out.data)) {
		return nil, true
	}
	return out, false
}

// track records the packet that a flight awaits next. The caller holds o.mu.
func (o *outbound) track(id uint16, awaits packet.Type) {
	o.sent++
	f := storedFlight{awaits: awaits, order: o.sent}
	if awaits == packet.Puback && o.c.resends() {
		f.sent = time.Now()
		if o.resend == nil {
			o.resend = time.AfterFunc(o.c.opts.AckWait, o.findOverdue)
		}
	}
	if o.flights == nil {
		o.flights = make(map[uint16]storedFlight)
	}
	o.flights[id] = f
}

// onAck handles the client's PUBACK, PUBREC or PUBCOMP, and adds the change to u.
func (o *outbound) onAck(p *packet.Packet, u *mqttsession.Update) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	f, known := o.flights[p.ID]
	switch {
	case !known: // send no PUBREL: the message may still be resent, and the client would take it for a new one
	case p.Type == packet.Pubrec && f.awaits == packet.Pubrel:
	case p.Type == packet.Pubrec && f.awaits == packet.Pubcomp:
		o.c.sendAck(packet.Pubrel, p.ID, packet.Success)
	case p.Type != f.awaits:
		return breach(packet.ProtocolError, "the client sent %v for a message that awaits %v", p.Type, f.awaits)
	case p.Type == packet.Pubrec && !p.Reason.Failed():
		o.track(p.ID, packet.Pubrel)
		u.Received = append(u.Received, p.ID)
	default:
		if f.isOffer {
			o.c.offers.answer(p)
		} else {
			o.releaseCopy(p.ID)
			u.Completed = append(u.Completed, p.ID)
		}
		delete(o.flights, p.ID)
		if f.isQoS2() {
			o.changed.raise()
		}
		if o.full {
			o.wakeLocked()
		}
	}
	return nil
}

// sendPubrel is called when the client's PUBRECs are durable. After PUBREL the client would take a
// repeated PUBLISH for a new message.
func (o *outbound) sendPubrel(ids []uint16) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, id := range ids {
		o.track(id, packet.Pubcomp)
		o.c.sendAck(packet.Pubrel, id, packet.Success)
	}
}

// findOverdue repeats the QoS 1 messages that an MQTT 3 client has not acknowledged within ack_wait.
func (o *outbound) findOverdue() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.resend = nil
	if len(o.flights) == 0 || o.c.client.Closing() {
		return
	}
	wait := o.c.opts.AckWait
	congested := o.c.client.Congested() // the packets may still be in the queue
	next := wait
	var due []uint16
	for id, f := range o.flights {
		if f.awaits != packet.Puback || f.isOffer {
			continue
		}
		if left := wait - time.Since(f.sent); left > 0 {
			next = min(next, max(left, wait/8))
		} else if !congested {
			due = append(due, id)
		}
	}
	o.resend = time.AfterFunc(next, o.findOverdue)
	slices.SortFunc(due, func(a, b uint16) int { return cmp.Compare(o.flights[a].order, o.flights[b].order) })
	o.overdue = due
	if len(due) > 0 {
		o.wakeLocked()
	}
}

// sendAgain repeats the PUBLISH of each flight that still awaits its PUBACK.
func (o *outbound) sendAgain(ids []uint16) error {
	for _, id := range ids {
		list, err := o.c.session.Refetch([]uint16{id})
		if err != nil || !o.c.client.AwaitRoom() {
			return err
		}
		if len(list) == 0 {
			continue
		}
		out, declined := o.prepare(&list[0])
		var u mqttsession.Update
		o.mu.Lock()
		switch f := o.flights[id]; {
		case f.awaits != packet.Puback:
		case out != nil && o.c.send(out):
			o.track(id, f.awaits)
		default:
			if declined {
				u.Declined = append(u.Declined, id)
			}
			o.skip(&list[0], &u)
		}
		o.mu.Unlock()
		o.propose(&u)
	}
	return nil
}

func (o *outbound) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.resend != nil {
		o.resend.Stop()
	}
	o.closed = true
	for id := range o.copies {
		o.releaseCopy(id)
	}
}
