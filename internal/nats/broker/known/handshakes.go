package known

import (
	"maps"
	"time"
)

// A connection that ends before its login names no user. It counts against the latest client from its address,
// unless one is connected from there.

// probePause is the longest pause between hang-ups that belong together.
const probePause = 10 * time.Minute

// hangUps describes those from one address.
type hangUps struct {
	last     time.Time
	repeated time.Time // the last one that has soon followed another
}

// HandshakeFailed records an error in a TLS handshake. One is enough if the client has not logged in since the
// server's start or reload, because clients may give up. Otherwise it may be a check of the port, and must repeat.
func (t *Table) HandshakeFailed(ip string, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch e := t.latestAt(ip); {
	case e == nil || e.connections > 0:
	case e.proven:
		e.failHandshake(now, longestPause)
	default:
		e.refuse(now)
	}
}

// HungUp records a connection that has ended without a login. A client that misses TLS does that, and so does a check
// of the port. They differ only in that the checks also come while the client works.
func (t *Table) HungUp(ip string, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.latestAt(ip)
	h, listed := t.hangUps[ip]
	if now.Sub(h.last).Abs() <= probePause {
		h.repeated = now
	}
	h.last = now
	if listed || e != nil || len(t.hangUps) < maxClients {
		t.hangUps[ip] = h
	}
	switch {
	case e == nil:
	case e.connections > 0:
		if t.probed(ip, now) {
			t.markProbed(ip)
		}
	case e.Unprobed:
		e.failHandshake(now, probePause)
	}
}

// Reloaded records that the server's settings may have changed.
func (t *Table) Reloaded() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.clients {
		e.proven = false
		if e.handshakes.established() { // the reload may fix them, so they must not count as checks of the port
			delete(t.hangUps, e.IP)
		}
	}
}

// latestAt returns a connected client at an address, or else the latest, or nil.
func (t *Table) latestAt(ip string) (latest *entry) {
	for _, e := range t.clients {
		switch {
		case e.IP != ip:
		case e.connections > 0:
			return e
		case latest == nil || e.Seen.After(latest.Seen):
			latest = e
		}
	}
	return latest
}

func (e *entry) failHandshake(now time.Time, mostPause time.Duration) {
	s := &e.handshakes
	if s.add(now, mostPause) {
		s.counted++
	}
	if s.established() {
		e.refuse(s.first)
		e.Seen = now
	}
}

// probed reports whether an address keeps hanging up. That holds for a day, so that the reports to the hub rarely change.
func (t *Table) probed(ip string, now time.Time) bool {
	return now.Sub(t.hangUps[ip].repeated).Abs() <= longestPause
}

func (t *Table) markProbed(ip string) {
	for _, e := range t.clients {
		if e.IP == ip {
			e.Unprobed = false
		}
	}
}

func (t *Table) expireProbes(now time.Time) {
	maps.DeleteFunc(t.hangUps, func(ip string, h hangUps) bool {
		return now.Sub(h.last).Abs() > probePause && !t.probed(ip, now)
	})
	for _, e := range t.clients {
		if e.connections > 0 {
			e.Unprobed = !t.probed(e.IP, now)
		}
	}
}
