package tcp

import (
	"sync"
	"time"
)

const (
	// ackDelay is how long an end waits for something else to send before it acknowledges bytes.
	// TCP's own acknowledgements do not tell that the peer is alive, because a proxy sends them.
	ackDelay = 100 * time.Millisecond
	// answerTime is how long the hub may take to answer a lane's data, besides the round trip.
	answerTime = time.Second
	// Pings go along with data, and measure the round trip. A pong costs two packets, so the next ping
	// waits for both measureEvery and measureBytes of traffic, or else for measureAnyway.
	measureEvery  = 5 * time.Second
	measureBytes  = 8 << 10
	measureAnyway = 5 * time.Minute
	// maxSignals bounds the queued segments without data, in bytes.
	maxSignals = 64 << 10
)

// records holds the buffers for writing and reading, so that an idle connection has none.
var records = sync.Pool{New: func() any { return new([maxRecord]byte) }}

// signal queues a segment without data. The caller holds the lock.
func (c *conn) signal(h header) {
	if c.Err() == nil {
		c.signals = h.append(c.signals)
		c.kick()
	}
}

// ping queues a ping, unless one is unanswered. The caller holds the lock.
func (c *conn) ping() {
	if c.pinged.IsZero() {
		c.pinged = time.Now()
		c.signal(header{kind: kindPing})
	}
}

// measureDue reports whether a ping should go along with data. The caller holds the lock.
func (c *conn) measureDue() bool {
	age := time.Since(c.measured)
	return age >= measureAnyway || age >= measureEvery && c.wire.traffic() >= c.measureAt
}

// isAnswer reports whether data that arrives on a lane now counts as the hub's answer to the edge's
// data. The hub has just heard from the edge and waits for nothing, so an acknowledgement would
// waste two packets. The time is short beside the idle timeout. The caller holds the lock.
func (c *conn) isAnswer(lane uint64) bool {
	return c.dialed && lane == 0 && time.Since(c.laneSent) < min(c.rtt+answerTime, c.idle/20)
}

// acknowledge makes sure that something is sent within ackDelay.
func (c *conn) acknowledge() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acknowledgeLocked()
}

func (c *conn) acknowledgeLocked() {
	if c.ackDue {
		return
	}
	c.ackDue = true
	if c.ackTimer != nil {
		c.ackTimer.Reset(ackDelay)
		return
	}
	c.ackTimer = time.AfterFunc(ackDelay, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.ackDue {
			c.signal(header{kind: kindAck})
		}
	})
}

// kick starts the writing goroutine, unless it runs. The caller holds the lock.
func (c *conn) kick() {
	if !c.writing {
		c.writing = true
		go c.send()
	}
}

// send writes records until nothing is left to send.
func (c *conn) send() {
	buf := records.Get().(*[maxRecord]byte)
	defer records.Put(buf)
	for {
		out := c.fill(buf[:0], c.congestion.awaitRoom())
		if len(out) == 0 {
			return
		}
		if _, err := c.tls.Write(out); err != nil {
			// Let the reading goroutine end the connection: the peer's reason may still be unread.
			c.wire.SetReadDeadline(time.Now().Add(linger))
			return
		}
	}
}

// fill appends the next segments to out, the most urgent first, up to size bytes. If there are none,
// the writing goroutine must end.
func (c *conn) fill(out []byte, size int) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mostUrgent() != nil && c.measureDue() {
		c.ping()
	}
	out, c.signals = append(out, c.signals...), nil
	for s := c.mostUrgent(); s != nil && len(out)+maxHeader < size; s = c.mostUrgent() {
		n := min(len(s.unsent), s.credit, size-maxHeader-len(out))
		out = append(header{kindData, s.id, uint64(n)}.append(out), s.unsent[:n]...)
		s.unsent, s.credit, c.ready = s.unsent[n:], s.credit-n, without(c.ready, s)
		if s.id != 0 {
			c.laneSent = time.Now()
		}
		if len(s.unsent) > 0 {
			c.ready = append(c.ready, s) // lanes of one urgency take turns
		} else {
			s.changed.Broadcast()
		}
	}
	c.writing = len(out) > 0
	if c.writing {
		c.ackDue = false
	} else if c.flushed != nil {
		close(c.flushed)
		c.flushed = nil
	}
	return out
}

// mostUrgent returns the lane whose turn it is, or nil if none can send.
func (c *conn) mostUrgent() (best *sender) {
	for _, s := range c.ready {
		if s.credit > 0 && (best == nil || s.urgency < best.urgency) {
			best = s
		}
	}
	return best
}
