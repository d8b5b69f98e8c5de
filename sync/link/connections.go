package link

import (
	"sync/atomic"
	"time"
)

// Connection describes an edge's connection for monitoring.
type Connection struct {
	ID                      uint64 // unique in this process
	Name, User, Account     string
	Version, Addr           string
	Start                   time.Time
	RTT                     time.Duration
	Msgs, InBytes, OutBytes uint64 // the bytes are those on the wire

	Stop   time.Time // zero while the connection is open
	Reason string    // why it has ended
}

// firstConnectionID keeps the IDs of edges distinct from client IDs, because tools list both
// together.
const firstConnectionID = 1 << 40

// connections numbers the connections. It is global because a reload replaces the Hub.
var connections atomic.Uint64

func (c *edgeConn) connection() Connection {
	stats := c.Conn().Stats()
	return Connection{
		ID:       c.number,
		Name:     c.id.Name,
		User:     c.id.User,
		Account:  c.id.Account,
		Version:  c.hello.Software,
		Addr:     c.id.Addr,
		Start:    c.since,
		RTT:      stats.RTT,
		Msgs:     c.receiver.Msgs(),
		InBytes:  stats.BytesReceived,
		OutBytes: stats.BytesSent,
	}
}

// Connections lists the edges that are connected, in no order.
func (h *Hub) Connections() []Connection {
	h.mu.Lock()
	defer h.mu.Unlock()
	list := make([]Connection, 0, len(h.edges))
	for _, c := range h.edges {
		list = append(list, c.connection())
	}
	return list
}

// Links returns how many edges are connected.
func (h *Hub) Links() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.edges)
}

// LinksOf returns how many edges of an account are connected; "" is the global account.
func (h *Hub) LinksOf(account string) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.perAccount[account]
}

// announce reports that the connection has begun or, with a reason, ended.
func (c *edgeConn) announce(reason string) {
	if c.h.opts.Observe == nil {
		return
	}
	conn := c.connection()
	if reason != "" {
		conn.Stop, conn.Reason = time.Now(), reason
	}
	c.h.opts.Observe(&conn)
}
