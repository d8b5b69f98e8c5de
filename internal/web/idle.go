package web

import (
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

// silentGrace is how long a new connection may take for its request while the server is full.
const silentGrace = 100 * time.Millisecond

// idleConns are the connections that wait for a request. Browsers and exporters keep theirs open, and
// others never send one. On a full server the one that has waited longest makes room, so that a
// probe is always answered.
type idleConns struct {
	limit int // connections that there may be

	mu    sync.Mutex
	open  map[net.Conn]bool
	idle  []idleConn // the one that has waited longest first
	retry *time.Timer
}

type idleConn struct {
	conn net.Conn
	keep time.Time // it does not make room before
}

func newIdleConns(most int) *idleConns { return &idleConns{limit: most, open: make(map[net.Conn]bool)} }

// track takes in what a connection does now, as [http.Server.ConnState] tells it.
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
		go conn.Close() // TLS may take a while
	} else if i.retry == nil {
		i.retry = time.AfterFunc(i.idle[0].keep.Sub(now), func() {
			i.mu.Lock()
			defer i.mu.Unlock()
			i.retry = nil
			i.makeRoom()
		})
	}
}
