package tcp

import (
	"errors"
	"fmt"
	"io"
	"time"

	"petiole/sync/frame"
	"petiole/sync/transport"
)

// receive reads segments until the connection ends, and then closes the socket.
func (c *conn) receive() {
	defer c.wire.Close()
	r := &segmentReader{Reader: c.tls}
	for c.Err() == nil {
		h, body, err := r.next()
		c.wire.partial = false
		if err == nil {
			err = c.handle(h, body)
		}
		if broken, ok := errors.AsType[*frame.Error](err); ok {
			c.close(broken, broken)
		} else if transport.KindOf(err) == transport.ClosedByPeer {
			c.fail(err)
			return
		} else if err != nil { // do not wrap err: readers of a lane take io.EOF for its regular end
			c.fail(fmt.Errorf("the TCP connection with %s %w (%s)", c.RemoteAddr(), transport.ErrBroken, err.Error()))
		}
	}
	_, _ = io.Copy(io.Discard, c.wire.Conn) // see linger; any error ends that
}

// handle applies a segment from the peer.
func (c *conn) handle(h header, body []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.Err() != nil:
		return nil
	case len(c.signals) > maxSignals:
		return violation("segments are not taken by their receiver")
	case h.lane == 0 && (h.kind == kindReset || h.kind == kindStop):
		return violation("the control lane cannot be canceled")
	}
	s, r := c.senders[h.lane], c.receivers[h.lane] // nil for a lane that has been canceled meanwhile
	switch h.kind {
	case kindData:
		if !c.isAnswer(h.lane) {
			c.acknowledgeLocked()
		}
		return c.onData(h.lane, body)
	case kindClose:
		text := string(body)
		return &transport.Error{Kind: transport.ClosedByPeer, Code: frame.Code(h.lane), Text: text, Err: fmt.Errorf("the peer closed the connection: %q", text)}
	case kindReset:
		if r != nil {
			r.drop(errCanceledByPeer)
		}
	case kindStop:
		if s != nil {
			s.drop(errCanceledByPeer)
		}
	case kindCredit:
		if s != nil {
			const most = 1 << 29 // more would overflow
			s.credit = min(s.credit+int(min(h.value, most)), most)
			c.kick()
		}
	case kindPing:
		c.signal(header{kind: kindPong})
	case kindPong:
		if !c.pinged.IsZero() {
			c.onPong()
		}
	case kindAck:
	}
	return nil
}

func (c *conn) onData(lane uint64, data []byte) error {
	r := c.receivers[lane]
	switch {
	case r != nil:
	case lane <= c.lastPeer: // canceled
		return nil
	case lane != c.lastPeer+1, len(c.receivers) > transport.MaxLanes:
		return violation("a lane is out of order, or there are too many")
	default:
		r = newReceiver(c, lane)
		c.lastPeer, c.receivers[lane] = lane, r
	}
	if len(data) == 0 {
		return nil
	}
	if !r.begun { // it can be accepted now
		r.begun = true
		if lane != 0 {
			c.arrived = append(c.arrived, r)
		}
		c.changed.Broadcast()
	}
	return r.add(data)
}

// onPong updates the round-trip time. Samples are rare, so each has half the weight.
func (c *conn) onPong() {
	sample := time.Since(c.pinged)
	c.rtt, c.deviation = (c.rtt+sample)/2, (c.deviation+(c.rtt-sample).Abs())/2
	c.pinged, c.measured, c.measureAt = time.Time{}, time.Now(), c.wire.traffic()+measureBytes
}
