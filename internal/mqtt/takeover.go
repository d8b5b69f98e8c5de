package mqtt

import (
	"cmp"
	"fmt"
	"net"
	"strconv"
	"time"

	"petiole/internal/jetstream/mqttsession"
)

// A client may send its last packets and connect again before the server has read them. This file keeps the new
// connection from taking over at once, which would discard those messages, and publish the will despite a DISCONNECT.
// It also reports devices that share a client ID.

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

// address returns [mqttsession.Connect.Address].
func (c *conn) address() string {
	info := c.client.Info()
	if info.IP == "" {
		return ""
	}
	return net.JoinHostPort(info.IP, strconv.Itoa(info.Port))
}

// reportRival reports that c and the device at the address rival keep taking one client ID.
func (c *conn) reportRival(rival string) {
	own := cmp.Or(c.address(), mqttsession.UnknownAddress)
	c.srv.noteSharedID(Refusal{
		Time: time.Now(), Account: c.acc.Name(), ClientID: c.id,
		Reason: fmt.Sprintf("the devices at %s and %s keep disconnecting each other", rival, own),
	})
	c.srv.warn("MQTT devices share a client ID, and keep disconnecting each other; give each device an ID of its own",
		"account", c.acc.Name(), "mqtt_client", c.id, "address", own, "other_address", rival)
}
