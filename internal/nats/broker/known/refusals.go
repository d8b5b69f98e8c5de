package known

import (
	"slices"
	"time"
)

const (
	// maxRetries bounds the wrong credentials that are followed for one client.
	maxRetries = 4
	// staleFor is how long a dead connection may look open, until its pings time out.
	staleFor = 10 * time.Minute
)

// Credentials is a fingerprint of what a client presents. It stays in memory.
type Credentials uint64

// retry follows the refusals of one password. Only the rounds beside a working client count, so the streak of a
// till that is alone ends with its next login.
type retry struct {
	streak
	with   Credentials
	logins uint64 // the entry's, at the last round
}

// refusals tells apart the programs that share an address and a user.
type refusals struct {
	retries    []retry // the latest last
	sinceLogin int
	last       time.Time
}

// Refused records a failed login, and reports whether the client is known.
func (t *Table) Refused(c Client, with Credentials, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.clients[c]
	if e == nil {
		return false
	}
	e.Seen = now
	e.refusals.add(with, e.logins, e.connections > 0, now)
	besideAnother := e.connections > 0 || !e.refusals.persistSince(now).IsZero()
	if !besideAnother {
		e.refuse(now)
	}
	return true
}

// add records a refusal of a client that has had this number of logins.
func (rs *refusals) add(with Credentials, logins uint64, connected bool, now time.Time) {
	rs.sinceLogin++
	rs.last = now
	r, ok := rs.take(with)
	if !ok || r.established() && r.lapsed(now) {
		r = retry{with: with, logins: logins}
	}
	if r.add(now, longestPause) {
		if connected || logins != r.logins {
			r.counted++
		}
		r.logins = logins
	}
	rs.retries = append(rs.retries, r)
	if len(rs.retries) > maxRetries {
		rs.retries = slices.Delete(rs.retries, 0, 1)
	}
}

// take removes the retry of these credentials, and returns it.
func (rs *refusals) take(with Credentials) (r retry, ok bool) {
	i := slices.IndexFunc(rs.retries, func(r retry) bool { return r.with == with })
	if i < 0 {
		return r, false
	}
	r = rs.retries[i]
	rs.retries = slices.Delete(rs.retries, i, i+1)
	return r, true
}

func (rs *refusals) loggedIn(with Credentials) {
	rs.sinceLogin = 0
	rs.take(with)
}

// persistSince returns since when a client that is still trying has been refused beside a working one, or zero.
func (rs *refusals) persistSince(now time.Time) (since time.Time) {
	for i := range rs.retries {
		r := &rs.retries[i]
		if r.established() && !r.lapsed(now) && r.first.After(since) {
			since = r.first
		}
	}
	return since
}

// precede reports whether repeated refusals came shortly before a connection's end. That connection was then probably
// dead already, and its client has restarted with a wrong login.
func (rs *refusals) precede(end time.Time) bool {
	return rs.sinceLogin > 1 && end.Sub(rs.last) < staleFor
}
