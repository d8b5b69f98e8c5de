package mqtt

import "time"

// A client may send its last packets and connect again before the server has read them. This file keeps the new
// connection from taking over at once, which would discard those messages, and publish the will despite a DISCONNECT.

// takeoverGrace is how long a CONNECT waits for an earlier connection.
const takeoverGrace = 250 * time.Millisecond

// holdClientID makes later connections with the same client ID wait for c.
func (c *conn) holdClientID() {
	c.gone = make(chan struct{})
	c.acc.holders.Store(c.id, c)
}

// releaseClientID ends the wait of such connections.
func (c *conn) releaseClientID() {
	if c.gone != nil {
		c.acc.holders.CompareAndDelete(c.id, c)
		close(c.gone)
	}
}

// awaitPredecessor gives this node's earlier connection with the same client ID time to read its input.
func (c *conn) awaitPredecessor() {
	old, ok := c.acc.holders.Load(c.id)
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
