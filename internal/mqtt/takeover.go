package mqtt

import (
	"time"

	"petiole/internal/jetstream/mqttsession"
)

// A client may send DISCONNECT and connect again before the server has read the DISCONNECT. This file
// keeps the new connection from taking over at once, which would publish the will.

// takeoverGrace is how long a CONNECT waits for an earlier connection that has a will.
const takeoverGrace = 250 * time.Millisecond

// announceWill makes later connections with the same client ID wait for c.
func (c *conn) announceWill(w *mqttsession.Will) {
	c.willSubject, c.gone = w.Subject, make(chan struct{})
	c.acc.withWill.Store(c.id, c)
}

// withdrawWill ends the wait of such connections.
func (c *conn) withdrawWill() {
	if c.gone != nil {
		c.acc.withWill.CompareAndDelete(c.id, c)
		close(c.gone)
	}
}

// awaitPredecessor gives this node's earlier connection with the same client ID time to read its input.
func (c *conn) awaitPredecessor() {
	old, ok := c.acc.withWill.Load(c.id)
	if !ok {
		return
	}
	c.client.Wait(func() {
		select {
		case <-old.(*conn).gone:
		case <-time.After(takeoverGrace):
		case <-c.client.Context().Done():
		}
	})
}
