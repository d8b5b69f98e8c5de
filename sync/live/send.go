package live

import (
	"context"
	"encoding/binary"
	"time"

	"petiole/internal/base/varint"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/live/domain"
	"petiole/sync/live/lanes"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

// send queues a message that the broker has routed to the link. It never blocks.
func (l *Link) send(m *broker.LeafMsg) {
	var r traffic.Route
	l.route(m, &r)
	l.js.ExemptAck(m, &r)
	if l.lanes.Pack(m, &r, int(l.sizes.peer.Load())) {
		return
	}
	if r.Channel == traffic.ChannelAPI && r.Refused == "" && len(m.Reply) > 0 && l.js.RefuseOverBudget(m, &r) {
		return
	}
	if r.Channel == traffic.ChannelAPI && r.Refused == "" && l.js.PurgesUncarriedObject(m.Target()[r.Strip:], m.Data) {
		r.Refused = domain.RefusedHalfObject
		l.enqueue(m, r) // counts the drop, before the client can ask for the status
		if len(m.Reply) > 0 {
			_, data := domain.Refusal(nil, r.Refused)
			l.Leaf().Account().PublishBytes(m.Reply, nil, nil, data)
		}
		return
	}
	if r.Channel == traffic.ChannelAnswer && len(m.To) == 0 && traffic.HasPrefix(m.Data, domain.ResponseStart) && traffic.Exceeds(m, true, int(l.sizes.peer.Load())) {
		_, data := domain.Refusal(nil, "the response cannot cross the link: "+l.sizes.tooLarge()) // otherwise the client would only time out
		m = &broker.LeafMsg{Subject: m.Subject, Data: data}
	}
	l.js.TrackPull(m, &r)
	l.enqueue(m, r)
}

// enqueue adds a message to the queue of its lane. It returns why it has dropped the message
// instead, or "".
func (l *Link) enqueue(m *broker.LeafMsg, r traffic.Route) (dropped string) {
	now := time.Now()
	if r.Refused == "" && traffic.Exceeds(m, r.Channel == traffic.ChannelAnswer, int(l.sizes.peer.Load())) {
		r.Refused = l.sizes.tooLarge()
		l.restarts.NoteTooLarge(m, now)
	} else if r.Refused == "" && len(m.To) > 0 && l.restarts.Stalls(m.To, now) { // a consumer on another node pauses late
		r.Refused = l.sizes.tooLarge()
	}
	if r.Refused == "" {
		r.Refused = l.lanes.WhyOverBudget(r.Urgency)
	}
	kept := m
	if r.Refused == "" { // otherwise the message is too large, or the link's state has changed since the broker chose this link for it
		kept = m.Keep()
	}
	defer l.memory.Shed()
	item := lanes.Item{Msg: kept, Route: r, Since: now}
	if dropped, taken := l.lanes.Offer(item); taken || l.held.Load().add(kept, r) {
		return dropped
	}
	if next := l.port.link.Load(); next != l {
		next.send(kept)
		return ""
	}
	return l.lanes.Add(item)
}

// congested implements [broker.LeafOptions.Congested]. If a consumer that delivers to the subject
// to must pause, it returns a channel that is closed when the consumer may continue. Otherwise it
// returns nil.
func (l *Link) congested(to []byte) <-chan struct{} {
	var r traffic.Route
	l.routeBySubject(&broker.LeafMsg{To: to}, &r)
	if r.Refused == domain.RefusedRevoked || l.restarts.Stalls(to, time.Now()) { // the consumer keeps its messages, and asks again
		return l.s.Context().Done()
	}
	if r.Refused != "" || r.Entry == nil && r.Urgency != transport.UrgencyBulk {
		return nil
	}
	if back := l.whileSilent(); back != nil {
		return back
	}
	charged := r.Urgency
	if charged == transport.UrgencyLive && r.Delivery { // a broadcast's deliveries only borrow the live lane
		charged = transport.UrgencyBulk
	}
	if changed := l.s.Window().Stopped(charged); changed != nil {
		return changed
	}
	if parked := l.lanes.WhileParked(to); parked != nil && r.Urgency == transport.UrgencyBulk {
		return parked
	}
	return l.lanes.Backlog(r.Urgency)
}

// whileSilent returns nil if the peer answers. Otherwise it returns a channel that is closed when that may
// have changed.
func (l *Link) whileSilent() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.away.Load() {
		return nil
	}
	return l.progress.Wait()
}

// laneLink implements [lanes.Link].
type laneLink struct{ *Link }

func (l laneLink) NewEncoder() lanes.Encoder {
	c := l.newCodec()
	return func(m *lanes.Item, f *frame.Message) {
		l.noteSent(m)
		c.encode(m, f)
	}
}

func (l laneLink) Wrote()                                 { l.wrote() }
func (l laneLink) FailWrite(m *lanes.Item, reason string) { l.writes.Fail(m, reason) }
func (l laneLink) Promised(now time.Time)                 { l.mqtt.flight.Queued(now) }
func (l laneLink) PullKey(to []byte) []byte               { return l.js.PullKey(to) }
func (l laneLink) ParkingChanged()                        { l.refresher.soon() }

func (l laneLink) AwaitArrival(ctx context.Context, channel, n uint64) {
	_, _ = l.s.Request(ctx, topic, binary.AppendUvarint(binary.AppendUvarint(nil, channel), n))
}

// noteSent is called after [traffic.Route.CountSent].
func (l *Link) noteSent(m *lanes.Item) {
	if m.Route.Write && m.Route.Channel == traffic.ChannelConfirmed {
		l.writes.Sent(m.Msg)
	}
	switch e, promised := m.Route.Entry, traffic.IsPromised(m.Msg, &m.Route); {
	case e == nil:
	case traffic.IsState(m.Msg, &m.Route):
		l.mqtt.flight.SentState(e.Channel, e.Crossed.Load())
		if promised {
			l.mqtt.states.Sent(m.Msg, e.Channel, e.Crossed.Load())
		}
	case promised:
		l.mqtt.flight.Sent(e.Channel, e.Crossed.Load())
	}
}

// onArrived answers when this end has published as many messages of a channel as the request names. It answers
// an empty request at once.
func (l *Link) onArrived(ctx context.Context, _ string, request []byte) ([]byte, error) {
	in := varint.NewReader(request)
	channel, n := in.Uint(), in.Uint()
	if e := l.table().receiving[channel]; e != nil {
		ctx, cancel := context.WithTimeout(ctx, lanes.ReorderWait)
		defer cancel()
		l.until(ctx, func() bool { return e.Crossed.Load() >= n })
	}
	return nil, nil
}
