package live

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/broker"
	"petiole/internal/varint"
	"petiole/sync/carrier"
	"petiole/sync/frame"
	"petiole/sync/window"
)

// partSize bounds the bytes of messages that a lane's writer copies into its own buffer at a time.
// The rest of a large message stays in memory that is shared with other links.
const partSize = 32 << 10

// Limits, in bytes, on the parts of a message that max_payload does not cover.
const (
	maxSubjectBytes = 64 << 10  // for all subjects of the message together
	headerRoom      = 64 << 10  // for the headers that a server adds to a reply or to a consumer's delivery
	maxEnvelope     = 512 << 10 // for everything besides the payload: subjects, added headers, queue groups and length fields
)

// exceeds reports whether the message is too large for an end with that max_payload.
func exceeds(m *broker.LeafMsg, answer bool, maxPayload int) bool {
	payload := len(m.Header) + len(m.Data)
	if m.Size()-payload > maxSubjectBytes {
		return true
	}
	if answer || len(m.To) > 0 {
		payload -= headerRoom
	}
	return payload > maxPayload
}

// lane queues and sends the live messages of one priority. It has a goroutine only while messages
// wait. It opens its one-way stream on the connection when the first message is sent.
type lane struct {
	queue        // guarded by Link.mu, as is the field writing
	writing bool // a goroutine runs write
	out     *window.Lane
	gated   atomic.Bool // the writer waits for the monthly budget
	codec   *codec      // outlives that goroutine, because keying its HMAC costs more than a tag
	idle    signal      // wakes when that goroutine ends; guarded by Link.mu, as are the fields below
	taken   time.Time   // when the first message of the writer's last batch was queued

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
	r := l.route(m)
	if r.Channel == channelAPI && r.Refused == "" && len(m.Reply) > 0 && l.whyOverBudget(r.Urgency) != "" {
		hdr, data := refusal(m.Target()[r.Strip:], refusedBudget)
		l.Leaf().Account().PublishBytes(m.Reply, nil, hdr, data)
		return
	}
	l.trackPull(m, &r)
	l.enqueue(m, r)
}

// enqueue adds a message to the queue of its lane. It returns why it has dropped the message
// instead, or "".
func (l *Link) enqueue(m *broker.LeafMsg, r Route) (dropped string) {
	now := time.Now()
	if r.Refused == "" && exceeds(m, r.Channel == ChannelAnswer, int(l.peerLimit.Load())) {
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
	ln := l.lanes[r.Urgency]
	if ln == nil {
		ln = &lane{queue: queue{urgency: r.Urgency, memory: l.memory, moved: now}, pauseAt: minPauseAt}
		l.lanes[r.Urgency] = ln
	}
	if l.closed {
		r.Refused = dropClosed
	}
	if ln.writing && now.Sub(ln.moved) >= maxWait {
		ln.overloaded = true
	}
	ln.expire(now)
	if refused := cmp.Or(r.Refused, ln.refuses(kept, now)); refused != "" {
		ln.drop(queued{kept, r, now}, refused, now)
		return refused
	}
	ln.push(queued{kept, r, now})
	l.noteQueued(kept, &r, now)
	if ln.isCrowded(now) {
		l.crowdedLane.Store(ln)
	}
	if !ln.writing {
		ln.writing = true
		ln.carried(0, now)
		l.running.Go(func() {
			if err := l.write(ln); err != nil {
				l.s.Cancel(fmt.Errorf("write live messages: %w", err))
			}
		})
	}
	return ""
}

// tooLarge returns the reason to drop a message that exceeds the peer's max_payload.
func (l *Link) tooLarge() string {
	if l.s.Has(frame.FeatureLiveChanges) {
		return dropTooLarge
	}
	return dropTooLarge + ", and restart that end"
}

// whyOverBudget returns why the edge's budget drops messages of that urgency, or "".
func (l *Link) whyOverBudget(u carrier.Urgency) string {
	if u != carrier.UrgencyBulk && l.s.Window().Limits().Stopped.Has(budgetUrgency(u)) { // deliveries wait instead
		return dropStopped
	}
	return ""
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
	var f frame.Message
	for w.err == nil {
		if ln.urgency == carrier.UrgencyBulk {
			if err := l.s.Window().Await(l.s.Context(), ln.urgency); err != nil {
				return err
			}
		}
		l.mu.Lock()
		now := time.Now()
		ln.pace(now)
		if w.batch = w.batch[:0]; !l.closed {
			w.batch = ln.take(w.batch, partSize, now)
		}
		ln.resume()
		version := l.version
		if ln.writing = len(w.batch) > 0; !ln.writing {
			ln.overloaded = false
			ln.idle.wake()
		} else {
			ln.taken = w.batch[0].since
		}
		l.progress.wake()
		l.mu.Unlock()
		if len(w.batch) == 0 {
			break
		}
		if !w.admit() {
			continue
		}
		version = l.announceFor(version)
		l.sent.Add(uint64(len(w.batch)))
		w.part, w.next = binary.AppendUvarint(w.part[:0], version), frame.TypeMessages
		for i := range w.batch {
			w.batch[i].route.countSent()
			l.noteSent(&w.batch[i])
			ln.codec.encode(&w.batch[i], &f)
			w.head = f.AppendHead(w.head[:0])
			w.add(w.head)
			w.add(f.Data)
		}
		clear(w.batch)
		w.flush(false)
		ln.out.End()
	}
	return w.err
}

// add appends b to the content being sent. Whenever partSize bytes have accumulated, it writes them
// as a frame.
func (w *writer) add(b []byte) {
	for len(w.part)+len(b) > partSize {
		n := partSize - len(w.part)
		w.part, b = append(w.part, b[:n]...), b[n:]
		w.flush(true)
	}
	w.part = append(w.part, b...)
}

func (w *writer) flush(more bool) {
	if w.err == nil {
		w.wire = frame.AppendPart(w.wire[:0], w.next, w.part, more, w.l.s.Has(frame.FeatureS2))
		w.l.wrote()
		_, w.err = w.ln.out.Write(w.wire)
		w.l.mu.Lock()
		w.ln.carried(len(w.part), time.Now())
		w.l.mu.Unlock()
	}
	w.part, w.next = w.part[:0], frame.TypeContinue
}

var readBuffers = sync.Pool{New: func() any { return new([]byte) }}

// read reads the messages on a lane that the peer has opened, and publishes them in the local
// broker.
func (l *Link) read(_ carrier.ReceiveLane, r *frame.Reader, first []byte) error {
	l.mu.Lock()
	valid := len(first) == 1 && first[0] > 0 && int(first[0]) < len(l.reading) && !l.reading[first[0]]
	if valid {
		l.reading[first[0]] = true
	}
	l.mu.Unlock()
	if !valid {
		return frame.Errorf(frame.CodeProtocol, "a lane for live messages has no urgency of its own")
	}
	if !l.await(0) {
		return nil
	}
	r.Handles = func(t frame.Type) bool { return t == frame.TypeMessages }
	for c := l.newCodec(); ; {
		if err := r.Wait(); err != nil { // wait before taking a buffer, so that an idle lane holds none
			return l.s.LaneError(err)
		}
		r.SetLimit(int(l.frameLimit.Load()))
		buf := readBuffers.Get().(*[]byte)
		t, content, err := r.Next(*buf)
		if err != nil {
			return l.s.LaneError(err)
		}
		if t != frame.TypeMessages {
			return frame.Errorf(frame.CodeProtocol, "%v on a lane for live messages", t)
		}
		if err := l.publish(c, content); err != nil {
			return err
		}
		*buf = content
		readBuffers.Put(buf)
	}
}

// publish checks and publishes the messages of one frame.
func (l *Link) publish(c *codec, content []byte) error {
	in := varint.NewReader(content)
	if !l.await(in.Uint()) {
		return nil
	}
	b := l.Leaf().Batch()
	defer b.Flush()
	var f frame.Message
	var m broker.LeafMsg
	n := uint64(0)
	defer func() { l.arrived(n) }()
	for ; in.Len() > 0; n++ {
		if err := f.Decode(&in); err != nil {
			return err
		}
		l.publishOne(c, b, &f, &m)
		l.countArrival(f.Channel) // afterwards, because an offer of retained messages waits for the count
	}
	return nil
}

// publishOne decodes f into m, and publishes or refuses it.
func (l *Link) publishOne(c *codec, b *broker.LeafBatch, f *frame.Message, m *broker.LeafMsg) {
	t, refused := c.decode(f, m)
	if refused == "" && exceeds(m, m.Answer, int(l.maxPayload.Load())) {
		refused = "a message exceeds this end's max_payload"
	}
	if f.Channel == channelConfirmed && l.id != nil {
		l.storeWrite(b, f, m, refused)
		return
	}
	if refused != "" {
		switch answered := hasPrefix(m.Reply, l.replyPrefix); {
		case answered && f.Channel == channelAPI:
			t.receive(true) // the client gets the reason as its response, so nothing is lost
			l.refuseRequest(f.Subject, m.Reply, refused)
		case answered && f.Channel == channelWrite:
			t.receive(true)
			l.answerWrite(m.Reply, refused)
		default:
			t.drop(refused, time.Now())
			t.loseArrived(f)
		}
		return
	}
	// The link sends no "no responders" status if the message finds no subscriber here. Another
	// subscriber at the sending end may have received the request, and the status would make
	// the client publish it a second time.
	if f.Channel < FirstEntry {
		c.admitPull(m)
	}
	l.mqtt.retained.onLive(f, m)
	l.noteForSessions(f)
	v := b.Publish(m)
	put := f.Channel == channelAPI && l.id != nil && hasPrefix(f.Subject, "$KV.")
	if (f.Channel == channelWrite || put) && v != broker.Delivered {
		l.answerWrite(m.Reply, "the hub has not stored the message ("+v.String()+"): see `hub why` for its subject")
	}
	switch v {
	case broker.Delivered, broker.NoReceiver, broker.DroppedByMapping:
		t.receive(v == broker.Delivered)
	default:
		t.drop("the broker refused a message: "+v.String(), time.Now())
		t.loseArrived(f)
	}
}
