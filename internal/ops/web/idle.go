package web

import (
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

// silentGrace is the time that a new connection gets to send its request. After that it may be
// closed to make room if the server is at its connection limit.
const silentGrace = 100 * time.Millisecond

// idleConns tracks the connections that are waiting for a request. Browsers and exporters keep idle
// connections open, and some clients never send a request. At the connection limit, the
// longest-waiting one is closed, so that a health probe always gets through.
type idleConns struct {
	limit int // maximum number of connections

	mu    sync.Mutex
	open  map[net.Conn]bool
	idle  []idleConn // the longest-waiting first
	retry *time.Timer
}

type idleConn struct {
	conn net.Conn
	keep time.Time // the connection is not closed before this time
}

func newIdleConns(most int) *idleConns { return &idleConns{limit: most, open: make(map[net.Conn]bool)} }

// track is the [http.Server.ConnState] callback.
func (i *idleConns) track(c net.Conn, state http.ConnState) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.idle = slices.DeleteFunc(i.idle, func(other idleConn) bool { return other.conn == c })
	switch state {
	case http.StateNew:
		i.open[c] = true
		i.idle = append(i.idle, idleConn{c, time.Now().Add(silentGrace)})
	case http.StateIdle:
		i.idle = append(i.idle, idleConn{conn: c})
	case http.StateClosed, http.StateHijacked:
		delete(i.open, c)
	case http.StateActive:
	}
	i.makeRoom()
}

// makeRoom closes a waiting connection if the server is full. The caller holds the lock.
func (i *idleConns) makeRoom() {
	if len(i.open) < i.limit || len(i.idle) == 0 {
		return
	}
	now := time.Now()
	if n := slices.IndexFunc(i.idle, func(c idleConn) bool { return !now.Before(c.keep) }); n >= 0 {
		conn := i.idle[n].conn
		i.idle = slices.Delete(i.idle, n, n+1)
		delete(i.open, conn)
		go conn.Close() // closing a TLS connection may block
	} else if i.retry == nil {
		i.retry = time.AfterFunc(i.idle[0].keep.Sub(now), func() {
			i.mu.Lock()
			defer i.mu.Unlock()
			i.retry = nil
			i.makeRoom()
		})
	}
}
