// Package mqtttest is an MQTT client for tests of the server. It speaks all three versions over any
// net.Conn, also in a synctest bubble. It sends only what a test asks for, valid or not, and fails
// the test if the server sends a packet that the standard does not allow.
package mqtttest

import (
	"bufio"
	"errors"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"petiole/internal/mqtt/packet"
)

// patience is how long a client waits for a packet that must come.
const patience = time.Minute

// Versions lists the versions of MQTT.
var Versions = []packet.Version{packet.V31, packet.V311, packet.V5}

// Client is one connection. Only the test's goroutine may call its methods.
type Client struct {
	Version packet.Version
	// Conn is the connection. Closing it ends the connection without DISCONNECT.
	Conn net.Conn

	t      testing.TB
	lastID uint16
	wake   chan struct{}

	mu    sync.Mutex
	inbox []Packet
	ended error // why reading has ended
}

// New starts to read from conn, and sends nothing. The end of the test closes conn.
func New(t testing.TB, conn net.Conn, v packet.Version) *Client {
	c := &Client{Version: v, Conn: conn, t: t, wake: make(chan struct{}, 1)}
	var reading sync.WaitGroup
	reading.Go(c.read)
	t.Cleanup(func() {
		conn.Close()
		reading.Wait()
		if breach, ok := errors.AsType[BreachError](c.ended); ok {
			t.Error(breach)
		}
	})
	return c
}

// Dial is New, followed by a CONNECT that the server must accept.
func Dial(t testing.TB, conn net.Conn, v packet.Version, connect Connect) *Client {
	t.Helper()
	c := New(t, conn, v)
	if ack := c.Connect(connect); ack.Reason != packet.Success {
		t.Fatalf("the server refused the CONNECT of %q with %v", connect.ClientID, ack.Reason)
	}
	return c
}

func (c *Client) read() {
	r := bufio.NewReader(c.Conn)
	for {
		p, err := Read(r, c.Version)
		c.mu.Lock()
		c.ended = err
		if err == nil {
			c.inbox = append(c.inbox, p)
		}
		c.mu.Unlock()
		select {
		case c.wake <- struct{}{}:
		default:
		}
		if err != nil {
			return
		}
	}
}

var errSilent = errors.New("the server sent none")

// take removes the oldest packet that satisfies want. Other packets stay for later calls.
func (c *Client) take(wait time.Duration, want func(Packet) bool) (Packet, error) {
	timeout := time.NewTimer(wait)
	defer timeout.Stop()
	for {
		c.mu.Lock()
		if i := slices.IndexFunc(c.inbox, want); i >= 0 {
			p := c.inbox[i]
			copy(c.inbox[1:], c.inbox[:i])
			c.inbox = c.inbox[1:]
			c.mu.Unlock()
			return p, nil
		}
		ended := c.ended
		c.mu.Unlock()
		if ended != nil {
			return Packet{}, ended
		}
		select {
		case <-c.wake:
		case <-timeout.C:
			return Packet{}, errSilent
		}
	}
}

func (c *Client) must(what any, want func(Packet) bool) Packet {
	c.t.Helper()
	p, err := c.take(patience, want)
	if err != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.t.Fatalf("waiting for %v: %v; unread packets: %+v", what, err, c.inbox[:min(len(c.inbox), 5)])
	}
	return p
}

func anyPacket(Packet) bool { return true }

// Send writes the packets in one write. It ignores a failure: the server may close the connection
// before it has read a bad packet to the end, and the next call that waits will report the close.
func (c *Client) Send(packets ...[]byte) {
	c.Conn.SetWriteDeadline(time.Now().Add(patience))
	_, _ = c.Conn.Write(slices.Concat(packets...))
}

// Next returns the oldest unread packet.
func (c *Client) Next() Packet {
	c.t.Helper()
	return c.must("a packet", anyPacket)
}

// Expect returns the oldest unread packet of type t. Packets of other types stay unread.
func (c *Client) Expect(t packet.Type) Packet {
	c.t.Helper()
	return c.must(t, func(p Packet) bool { return p.Type == t })
}

// Poll returns the oldest unread packet, if one arrives within wait.
func (c *Client) Poll(wait time.Duration) (Packet, bool) {
	p, err := c.take(wait, anyPacket)
	return p, err == nil
}

// Quiet fails the test if a packet arrives, or the connection ends, within wait. Use it in a bubble.
func (c *Client) Quiet(wait time.Duration) {
	c.t.Helper()
	if p, err := c.take(wait, anyPacket); err == nil {
		c.t.Fatalf("unexpected packet: %+v", p)
	} else if err != errSilent {
		c.t.Fatalf("the connection has ended: %v", err)
	}
}

// Closed waits until the server closes the connection, and returns the unread packets.
func (c *Client) Closed() []Packet {
	c.t.Helper()
	if _, err := c.take(patience, func(Packet) bool { return false }); err == errSilent {
		c.t.Fatal("the server has not closed the connection")
	}
	unread := c.inbox // The reader has ended.
	c.inbox = nil
	return unread
}

// Disconnected waits until the server closes the connection. In MQTT 5 the last packet must be a
// DISCONNECT with this reason.
func (c *Client) Disconnected(reason packet.Reason) {
	c.t.Helper()
	unread := c.Closed()
	n := len(unread)
	announced := n > 0 && unread[n-1].Type == packet.Disconnect && unread[n-1].Reason == reason
	if c.Version == packet.V5 && !announced {
		c.t.Fatalf("the connection ended with %+v, want DISCONNECT %v", unread, reason)
	}
}

// Connect sends CONNECT and returns the CONNACK, which must be the first packet.
func (c *Client) Connect(connect Connect) Packet {
	c.t.Helper()
	c.Send(connect.Encode(c.Version))
	ack := c.Next()
	if ack.Type != packet.Connack {
		c.t.Fatalf("the first packet is %+v, want CONNACK", ack)
	}
	return ack
}

// NewID returns the next packet identifier.
func (c *Client) NewID() uint16 {
	c.lastID = c.lastID%0xFFFF + 1
	return c.lastID
}

// Answer returns the packet of type t with this identifier.
func (c *Client) Answer(t packet.Type, id uint16) Packet {
	c.t.Helper()
	return c.must(t, func(p Packet) bool { return p.Type == t && p.ID == id })
}

// Subscribe subscribes to one filter, and returns the SUBACK's result.
func (c *Client) Subscribe(filter string, options packet.Options) packet.Reason {
	c.t.Helper()
	return c.SubscribeAll(nil, Filter{filter, options})[0]
}

// SubscribeAll sends one SUBSCRIBE, and returns the SUBACK's results.
func (c *Client) SubscribeAll(props packet.Properties, filters ...Filter) []packet.Reason {
	c.t.Helper()
	id := c.NewID()
	c.Send(Subscribe(c.Version, id, props, filters...))
	return c.Answer(packet.Suback, id).Results
}

// Unsubscribe sends one UNSUBSCRIBE, and returns the UNSUBACK's results.
func (c *Client) Unsubscribe(filters ...string) []packet.Reason {
	c.t.Helper()
	id := c.NewID()
	c.Send(Unsubscribe(c.Version, id, filters...))
	return c.Answer(packet.Unsuback, id).Results
}

// Publish sends m and completes its exchange. It returns the reason of the PUBACK or PUBREC. It
// chooses the packet identifier if m has none.
func (c *Client) Publish(m Message) packet.Reason {
	c.t.Helper()
	if m.QoS > 0 && m.ID == 0 {
		m.ID = c.NewID()
	}
	c.Send(m.Encode(c.Version))
	switch m.QoS {
	case 0:
		return packet.Success
	case 1:
		return c.Answer(packet.Puback, m.ID).Reason
	}
	reason := c.Answer(packet.Pubrec, m.ID).Reason
	if !reason.Failed() {
		c.Send(Ack(packet.Pubrel, m.ID, packet.Success))
		c.Answer(packet.Pubcomp, m.ID)
	}
	return reason
}

// Receive returns the next PUBLISH after it has completed its exchange.
func (c *Client) Receive() Message {
	c.t.Helper()
	m := c.Expect(packet.Publish).Message
	c.Acknowledge(m)
	return m
}

// Acknowledge completes the exchange of a PUBLISH from the server.
func (c *Client) Acknowledge(m Message) {
	c.t.Helper()
	switch m.QoS {
	case 1:
		c.Send(Ack(packet.Puback, m.ID, packet.Success))
	case 2:
		c.Send(Ack(packet.Pubrec, m.ID, packet.Success))
		c.Answer(packet.Pubrel, m.ID)
		c.Send(Ack(packet.Pubcomp, m.ID, packet.Success))
	}
}

// Ping sends PINGREQ and waits for PINGRESP. The server has then read all earlier packets.
func (c *Client) Ping() {
	c.t.Helper()
	c.Send(Raw(0xC0))
	c.Expect(packet.Pingresp)
}

// Disconnect sends DISCONNECT and waits until the server closes the connection.
func (c *Client) Disconnect() {
	c.t.Helper()
	c.Send(Disconnect(packet.Success, nil))
	c.Closed()
}
