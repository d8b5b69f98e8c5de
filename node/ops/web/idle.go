package web

import (
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

// At its connection limit, the server may close a connection that has had this much time.
const (
	silentGrace = 100 * time.Millisecond // to send its request
	busyGrace   = time.Second            // to send the request's body, and to read the response
)

// idleConns makes room for new connections, so that a health probe always gets through. Browsers and
// exporters keep idle connections open, and some clients never send or finish a request. At the connection
// limit, it closes the longest-idle connection, or else the one whose grace period has ended first.
type idleConns struct {
	limit int // maximum number of connections

	mu    sync.Mutex
	open  []idleConn // in the order of their last changes of state
	retry *time.Timer
}

type idleConn struct {
	conn net.Conn
	keep time.Time // the connection is not closed before this time; zero if it is idle
}

func newIdleConns(most int) *idleConns { return &idleConns{limit: most} }

// track is the [http.Server.ConnState] callback.
func (i *idleConns) track(c net.Conn, state http.ConnState) {
	i.mu.Lock()
	defer i.mu.Unlock()
	known := i.remove(c)
	if !known && state != http.StateNew { // makeRoom has closed it
		return
	}
	switch state {
	case http.StateNew:
		i.open = append(i.open, idleConn{c, time.Now().Add(silentGrace)})
	case http.StateActive:
		i.open = append(i.open, idleConn{c, time.Now().Add(busyGrace)})
	case http.StateIdle:
		i.open = append(i.open, idleConn{conn: c})
	case http.StateClosed, http.StateHijacked:
	}
	i.makeRoom()
}

func (i *idleConns) remove(c net.Conn) (known bool) {
	before := len(i.open)
	i.open = slices.DeleteFunc(i.open, func(other idleConn) bool { return other.conn == c })
	return len(i.open) < before
}

// makeRoom closes a connection if the server is full. The caller holds the lock.
func (i *idleConns) makeRoom() {
	if i.retry != nil {
		i.retry.Stop()
	}
	if len(i.open) < i.limit {
		return
	}
	first := slices.MinFunc(i.open, func(a, b idleConn) int { return a.keep.Compare(b.keep) })
	if wait := time.Until(first.keep); wait > 0 {
		i.retry = time.AfterFunc(wait, func() {
			i.mu.Lock()
			defer i.mu.Unlock()
			i.makeRoom()
		})
		return
	}
	i.remove(first.conn)
	go first.conn.Close() // closing a TLS connection may block
}
