package broker

import (
	"time"

	"petiole/internal/nats/wire"
)

func (c *client) onPing() {
	c.reply(linePong)
	if !c.connected {
		return
	}
	first := !c.ponged
	c.ponged = true
	if c.protocol >= 1 {
		// Allow asynchronous INFO updates only from now on, because a client that waits for its
		// first PONG accepts nothing else.
		c.async.Store(true)
		if first {
			c.reply(c.srv.infoLine(c, c.srv.set.Load(), c.tls.Load(), infoOnConnect))
		}
	}
}

func (c *client) onPong() {
	c.mu.Lock()
	if c.pings > 0 && !c.pinged.IsZero() {
		c.rtt.Store(int64(time.Since(c.pinged)))
	}
	c.pings = 0
	c.mu.Unlock()
}

// pingTick sends a PING, or closes the connection if too many are unanswered.
func (c *client) pingTick() {
	if c.closing.Load() || c.expire() {
		return
	}
	if c.foreign.Load() != nil { // MQTT has no pings from the server; see Conn.KeepAlive
		c.mu.Lock()
		c.pinger.Reset(c.listener(c.srv.set.Load()).pingInterval)
		c.mu.Unlock()
		c.pingWebSocket()
		return
	}
	act := c.activity.Load()
	if c.parsing.Load() {
		act = -1 // the read loop is busy and may not have read the PONGs yet, so treat the client as active at this tick and the next
	}
	c.mu.Lock()
	if act != c.seenAct || act < 0 {
		c.seenAct = act
		c.pings = 0
	}
	stale := c.pings >= c.srv.set.Load().MaxPingsOut
	if !stale {
		c.pings++
		c.pinged = time.Now()
		if c.pinger != nil {
			c.pinger.Reset(c.listener(c.srv.set.Load()).pingInterval)
		}
	}
	c.mu.Unlock()
	if stale {
		c.srv.stale.Add(1)
		c.fail(wire.ErrStale)
		return
	}
	c.text(linePing, false)
	c.flush()
}
