package mqttsession

import (
	"net/netip"
	"slices"
	"time"
)

// One device takes over its own connection after a sleep or a broken line. Two devices with one client ID do so
// without end, because each reconnects when the other has displaced it. A takeover is a sign of that if it follows
// the last one quickly, or if a host comes back to displace another.
const (
	quickTakeover = 10 * time.Second
	signsLast     = 3 * time.Minute // clients pause less before they reconnect
	enoughSigns   = 8
	maxContests   = 1024
)

// Takeovers finds the client IDs that several devices share. The zero value is ready for use.
type Takeovers struct {
	contests map[string]*contest // by client ID
}

// contest holds the recent takeovers of one client ID.
type contest struct {
	last     time.Time
	hosts    [4]netip.Addr // those that took over, the latest first
	signs    int
	lastSign time.Time
}

// Note records that a connection from the address next has displaced one from old. It reports whether
// several devices seem to share the client ID.
func (t *Takeovers) Note(clientID, old, next string, now time.Time) (shared bool) {
	c := t.contests[clientID]
	if c == nil {
		if !t.makeRoom(now) {
			return false
		}
		c = new(contest)
		t.contests[clientID] = c
	}
	return c.note(hostOf(old), hostOf(next), now)
}

// makeRoom reports whether another contest may begin. At the limit it ends a random one, unless that has signs.
func (t *Takeovers) makeRoom(now time.Time) bool {
	if t.contests == nil {
		t.contests = map[string]*contest{}
	}
	for id, c := range t.contests {
		if len(t.contests) >= maxContests && c.calm(now) {
			delete(t.contests, id)
		}
		break
	}
	return len(t.contests) < maxContests
}

func (c *contest) calm(now time.Time) bool { return now.Sub(c.lastSign) >= signsLast }

func (c *contest) note(old, next netip.Addr, now time.Time) (shared bool) {
	if c.calm(now) {
		c.signs = 0
	}
	comesBack := old.IsValid() && next.IsValid() && old != next && slices.Contains(c.hosts[:], next)
	if comesBack || now.Sub(c.last) < quickTakeover {
		c.signs, c.lastSign = min(c.signs+1, enoughSigns), now
		shared = c.signs == enoughSigns
	}
	copy(c.hosts[1:], c.hosts[:])
	c.hosts[0], c.last = next, now
	return shared
}

// hostOf returns the zero value for an unknown address.
func hostOf(address string) netip.Addr {
	parsed, _ := netip.ParseAddrPort(address)
	return parsed.Addr()
}
