package live

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"petiole/internal/broker"
	"petiole/sync/carrier"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
	"petiole/sync/window"
)

// lane queues and sends the live messages of one priority. It has a goroutine only while messages
// wait. It opens its one-way stream on the connection when the first message is sent.
type lane struct {
	queue        // guarded by Link.mu, as is the field writing
	writing bool // a goroutine runs write
	out     *window.Lane
	effort  effort    // only the writer uses it
	codec   *codec    // outlives that goroutine, because keying its HMAC costs more than a tag
	idle    signal    // wakes when that goroutine ends; guarded by Link.mu, as are the fields below
	taken   time.Time // when the first message of the writer's last batch was queued

	takenUnder *table // the link's table when the writer took its batch; nil between batches
	takenBytes int    // the size of that batch; 0 between batches
	follows    precedence

	pauseAt               int    // consumers pause while the queue holds more bytes than this
	consumers, publishers signal // wake when the queue has shrunk to pauseAt and to crowdedAt
}

// eachLane calls fn for each lane, with mu held.
func (l *Link) eachLane(fn func(*lane)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ln := range l.lanes {
		if ln != nil {
			fn(ln)
		}
	}
}

// send queues a message that the broker has routed to the link. It never blocks.
func (l *Link) send(m *broker.LeafMsg) {
	var r traffic.Route
	l.route(m, &r)
	l.exemptAck(m, &r)
	if l.pack(m, &r) {
		return
	}
	if r.Channel == traffic.ChannelAPI && r.Refused == "" && len(m.Reply) > 0 && l.refuseOverBudget(m, &r) {
		return
	}
	if r.Channel == traffic.ChannelAPI && r.Refused == "" && l.purgesUncarriedObject(m.Target()[r.Strip:], m.Data) {
		r.Refused = refusedHalfObject
		l.enqueue(m, r) // counts the drop, before the client can ask for the status
		if len(m.Reply) > 0 {
			_, data := refusal(nil, r.Refused)
			l.Leaf().Account().PublishBytes(m.Reply, nil, nil, data)
		}
		return
	}
	if r.Channel == traffic.ChannelAnswer && len(m.To) == 0 && traffic.HasPrefix(m.Data, responseStart) && traffic.Exceeds(m, true, int(l.peerLimit.Load())) {
		_, data := refusal(nil, "the response cannot cross the link: "+l.tooLarge()) // otherwise the client would only time out
		m = &broker.LeafMsg{Subject: m.Subject, Data: data}
	}
	l.trackPull(m, &r)
	l.enqueue(m, r)
}

// enqueue adds a message to the queue of its lane. It returns why it has dropped the message
// instead, or "".
func (l *Link) enqueue(m *broker.LeafMsg, r traffic.Route) (dropped string) {
	now := time.Now()
	if r.Refused == "" && traffic.Exceeds(m, r.Channel == traffic.ChannelAnswer, int(l.peerLimit.Load())) {
		r.Refused = l.tooLarge()
		l.restarts.noteTooLarge(m, now)
	} else if r.Refused == "" && len(m.To) > 0 && l.restarts.stalls(m.To, now) { // a consumer on another node pauses late
		r.Refused = l.tooLarge()
	}
	if r.Refused == "" {
		r.Refused = l.whyOverBudget(r.Urgency)
	}
	kept := m
	if r.Refused == "" { // otherwise the message is too large, or the link's state has changed since the broker chose this link for it
		kept = m.Keep()
	}
	defer l.memory.shed()
	l.mu.Lock()
	if h := l.held.Load(); h != nil && r.Refused == "" {
		l.mu.Unlock()
		if h.add(kept, r) {
			return ""
		}
		if next := l.port.link.Load(); next != l {
			next.send(kept)
			return ""
		}
		l.mu.Lock()
	}
	defer l.mu.Unlock()
	r.Urgency = l.currentUrgency(kept, &r)
	ln := l.lane(r.Urgency, now)
	if l.closed {
		r.Refused = traffic.DropClosed
	}
	if ln.writing && now.Sub(ln.moved) >= maxWait {
		ln.overloaded = true
	}
	ln.expire(now)
	item := queued{msg: kept, route: r, since: now}
	if refused := cmp.Or(r.Refused, ln.refuses(kept, now)); refused != "" {
		ln.drop(item, refused, now)
		return refused
	}
	ln.push(item)
	if traffic.IsPromised(kept, &r) {
		l.mqtt.flight.Queued(now)
	}
	if ln.isCrowded(now) {
		l.crowdedLane.Store(ln)
	}
	l.startWriter(ln, now)
	return ""
}

// lane returns the lane of an urgency, which it creates if necessary. The caller holds mu.
func (l *Link) lane(u carrier.Urgency, now time.Time) *lane {
	if l.lanes[u] == nil {
		l.lanes[u] = &lane{queue: queue{urgency: u, memory: l.memory, moved: now}, pauseAt: minPauseAt}
	}
	return l.lanes[u]
}

// startWriter starts the lane's writer, unless it runs. The caller holds mu.
func (l *Link) startWriter(ln *lane, now time.Time) {
	if ln.writing || l.closed {
		return
	}
	ln.writing = true
	ln.carried(0, now)
	l.running.Go(func() {
		if err := l.write(ln); err != nil {
			l.s.Cancel(fmt.Errorf("write live messages: %w", err))
		}
	})
}

// tooLarge returns the reason to drop a message that exceeds the peer's max_payload.
func (l *Link) tooLarge() string {
	switch {
	case l.limitOfJWT.Load() == l.peerLimit.Load():
		return "a message exceeds the payload limit of the edge's user JWT, or of its account at the hub; raise it there"
	case l.s.Has(frame.FeatureLiveChanges):
		return traffic.DropTooLarge
	}
	return traffic.DropTooLarge + ", and restart that end"
}

// whyOverBudget returns why the edge's budget drops messages of that urgency, or "".
func (l *Link) whyOverBudget(u carrier.Urgency) string {
	switch {
	case u == carrier.UrgencyBulk, !l.s.Window().Limits().Stopped.Has(budgetUrgency(u)): // deliveries wait instead
		return ""
	case u == traffic.ObjectUrgency:
		return dropObjectsStopped
	}
	return dropStopped
}

// writer holds the buffers of a goroutine that writes a lane.
type writer struct {
	l     *Link
	ln    *lane
	batch []queued
	head  []byte     // the current message without its data
	part  []byte     // frame content that has not been written yet
	wire  []byte     // the field part, encoded as a frame
	next  frame.Type // the type of the next frame to write
	err   error
}

var writers = sync.Pool{New: func() any { return new(writer) }}

// write sends the lane's messages until none waits.
func (l *Link) write(ln *lane) error {
	if ln.out == nil {
		out, err := l.s.Window().Open(l.s.Context())
		if err != nil {
			return err
		}
		out.SetUrgency(ln.urgency)
		out.ChargeAs(budgetUrgency(ln.urgency))
		if ln.urgency == carrier.UrgencyBulk {
			out.Share()
		}
		if _, err := out.Write(frame.Append(nil, frame.TypeLiveLane, []byte{byte(ln.urgency)}, false)); err != nil {
			return err
		}
		ln.out, ln.codec = out, l.newCodec()
	}
	w := writers.Get().(*writer)
	defer func() {
		w.l, w.ln, w.err = nil, nil, nil
		writers.Put(w)
	}()
	w.l, w.ln = l, ln
	for w.err == nil {
		version, busy := w.take()
		if !busy {
			break
		}
		if len(w.batch) == 0 || !w.admit() {
			continue
		}
		version = l.interest.AnnounceFor(version)
		count := 0
		for i := range w.batch {
			count += w.batch[i].count()
		}
		l.sent.Add(uint64(count))
		w.part, w.next = binary.AppendUvarint(w.part[:0], version), frame.TypeMessages
		for i := range w.batch {
			w.addItem(&w.batch[i])
		}
		clear(w.batch)
		w.flush(false)
		ln.out.End()
	}
	return w.err
}

// take fills the writer's batch, which may stay empty, and returns the version of this end's subscriptions.
// If busy is false, the writer must end.
func (w *writer) take() (version uint64, busy bool) {
	l, ln := w.l, w.ln
	bulk := ln.urgency == carrier.UrgencyBulk
	if bulk {
		l.retryParked(ln)
	}
	limits, line := l.s.Window().Limits(), 0
	if !isBulk(ln.urgency) {
		line = l.s.Window().PerSecond()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for ln.takenUnder, ln.takenBytes = nil, 0; len(ln.follows.entries) > 0; {
		preceding := ln.follows
		ln.follows = precedence{}
		l.progress.wake()
		l.mu.Unlock()
		l.awaitPreceding(preceding)
		l.mu.Lock()
	}
	now := time.Now()
	ln.effort.observe(ln.short, line, limits)
	ln.pace(now)
	w.batch = w.batch[:0]
	ln.expire(now)
	limit := l.batchLimit(ln)
	open := limit > 0 && !l.closed
	if open {
		w.batch = ln.take(w.batch, limit, now)
	}
	for i := range w.batch {
		ln.takenBytes += w.batch[i].size()
		if ln.urgency == traffic.ObjectUrgency {
			l.unfinished.follow(w.batch[i].msg)
		}
	}
	ln.resume()
	ln.writing = len(w.batch) > 0 || bulk && open && l.parked.wantsRetry(true)
	if !ln.writing {
		ln.overloaded = false
		ln.idle.wake()
	} else if len(w.batch) > 0 {
		ln.taken, ln.takenUnder = w.batch[0].since, l.table()
	}
	if bulk {
		w.batch = l.parkFollowers(w.batch, now)
	}
	l.progress.wake()
	return l.interest.Version(), ln.writing
}

// addItem counts and appends a queued message and its pack.
func (w *writer) addItem(m *queued) {
	m.route.CountSent(1)
	w.l.noteSent(m)
	var f frame.Message
	w.ln.codec.encode(m, &f)
	w.head = f.AppendHead(w.head[:0])
	w.add(w.head)
	w.add(f.Data)
	if m.pack.count > 0 {
		m.route.CountSent(uint64(m.pack.count))
		w.add(m.pack.wire)
		m.pack.recycle()
	}
}

// add appends b to the content being sent. Whenever partSize bytes have accumulated, it writes them
// as a frame.
func (w *writer) add(b []byte) {
	for len(w.part)+len(b) > traffic.PartSize {
		n := traffic.PartSize - len(w.part)
		w.part, b = append(w.part, b[:n]...), b[n:]
		w.flush(true)
	}
	w.part = append(w.part, b...)
}

func (w *writer) flush(more bool) {
	if w.err == nil {
		w.wire = frame.AppendPart(w.wire[:0], w.next, w.part, more, w.l.s.Has(frame.FeatureS2) && w.ln.effort.compresses())
		w.ln.effort.wrote(len(w.part), len(w.wire))
		w.l.wrote()
		_, w.err = w.ln.out.Write(w.wire)
		w.l.mu.Lock()
		w.ln.carried(len(w.part), time.Now())
		w.l.mu.Unlock()
	}
	w.part, w.next = w.part[:0], frame.TypeContinue
}
