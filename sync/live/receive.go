package live

import (
	"cmp"
	"sync"
	"time"

	"petiole/internal/base/varint"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/live/domain"
	"petiole/sync/live/traffic"
	"petiole/sync/live/writes"
	"petiole/sync/transport"
)

const (
	dropExported    = "a message from the hub is for a stream that the edge exports, and such a stream takes none; give the hub's messages another subject and stream"
	dropGroupDenied = "the hub has chosen a queue group whose members here may not read the subject; it learns at most 64 patterns and 1,024 bytes of a user's permissions, so shorten those or the subscription"
)

var readBuffers = sync.Pool{New: func() any { return new([]byte) }}

// read reads the messages on a lane that the peer has opened, and publishes them in the local
// broker.
func (l *Link) read(_ transport.ReceiveLane, r *frame.Reader, first []byte) error {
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
		r.SetLimit(int(l.sizes.frame.Load()))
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
	var s series
	defer func() {
		s.end(l)
		l.arrived(n)
	}()
	for ; in.Len() > 0; n++ {
		if err := f.Decode(&in); err != nil {
			return err
		}
		t, refused := c.decode(&f, &m)
		if f.Channel != s.channel || t != s.tally {
			s.end(l)
			s = series{channel: f.Channel, tally: t}
		}
		l.publishOne(c, b, &s, &f, &m, refused)
		s.arrived++
	}
	return nil
}

// series counts consecutive messages of a frame that have the same counters.
type series struct {
	channel uint64
	tally   *traffic.CounterTree

	arrived, published, unwanted uint64 // each is a part of the one before
}

// end adds the series to the link's counters. Its messages must have been published, because an offer of
// retained messages waits for the count.
func (s *series) end(l *Link) {
	s.tally.Receive(s.published, s.unwanted)
	l.countArrivals(s.channel, s.arrived)
}

// publishOne publishes or refuses a message. m and refused are what [codec.decode] has made of f.
func (l *Link) publishOne(c *codec, b *broker.LeafBatch, s *series, f *frame.Message, m *broker.LeafMsg, refused string) {
	t := s.tally
	if refused == "" && traffic.Exceeds(m, m.Answer, int(l.sizes.own.Load())) {
		refused = "a message exceeds this end's max_payload"
	}
	if f.Channel == traffic.ChannelConfirmed && l.id != nil {
		writes.Receiver{Session: l.s, EdgeID: l.id.EdgeID, Tally: l.tally}.Store(b, f, m, refused)
		return
	}
	if refused != "" {
		switch answered := traffic.HasPrefix(m.Reply, l.replyPrefix); {
		case answered && f.Channel == traffic.ChannelAPI:
			t.Receive(1, 0) // the client gets the reason as its response, so nothing is lost
			l.refuseRequest(f.Subject, m.Reply, refused)
		case answered && f.Channel == traffic.ChannelWrite:
			t.Receive(1, 0)
			l.answerWrite(m.Reply, refused)
		default:
			c.drop(t, f, m, refused)
		}
		return
	}
	// The link sends no "no responders" status if the message finds no subscriber here. Another
	// subscriber at the sending end may have received the request, and the status would make
	// the client publish it a second time.
	if f.Channel < traffic.FirstEntry {
		l.js.AdmitPull(m)
	}
	if len(f.Header) > 0 {
		l.mqtt.retained.OnLive(f, m)
		l.noteForSessions(f)
	}
	v := b.Publish(m)
	put := f.Channel == traffic.ChannelAPI && l.id != nil && traffic.HasPrefix(f.Subject, "$KV.")
	if (f.Channel == traffic.ChannelWrite || put) && v != broker.Delivered {
		l.answerWrite(m.Reply, "the hub has not stored the message ("+v.String()+"): see `hub why` for its subject")
	}
	switch v {
	case broker.Delivered:
		s.published++
	case broker.NoReceiver, broker.DroppedByMapping:
		s.published++
		s.unwanted++
	case broker.StreamExported:
		c.drop(t, f, m, dropExported)
	case broker.GroupDenied:
		c.drop(t, f, m, dropGroupDenied)
	default:
		c.drop(t, f, m, cmp.Or(c.badHeader, "the broker refused a message: "+v.String()))
	}
}

// drop counts a refused message. If it was meant for a stream, its publisher gets the reason in place of
// the acknowledgement.
func (c *codec) drop(t *traffic.CounterTree, f *frame.Message, m *broker.LeafMsg, reason string) {
	t.Drop(reason, time.Now())
	if traffic.ArrivesPromised(f) && (!f.Exported || c.l.mayHaveSession(f)) {
		t.LoseMQTT()
	}
	if (reason == c.badHeader || reason == dropExported) && f.Request && traffic.HasPrefix(m.Reply, c.l.replyPrefix) {
		c.l.refuseRequest(nil, m.Reply, reason)
	}
}

// refuseRequest answers the peer's request to the API with the reason for its refusal. Otherwise
// the client would only time out.
func (l *Link) refuseRequest(op, reply []byte, reason string) {
	hdr, data := domain.Refusal(op, reason)
	l.send(&broker.LeafMsg{Subject: reply, Header: hdr, Data: data})
}

// answerWrite tells an edge's client why the hub has not stored its write.
func (l *Link) answerWrite(reply []byte, reason string) {
	if traffic.HasPrefix(reply, l.replyPrefix) {
		l.send(&broker.LeafMsg{Subject: reply, Data: domain.RefusedWrite(reason)})
	}
}
