package leafnode

import (
	"context"
	"strings"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/nats/access/guard"
)

// This file asks a new connection for the acknowledgements that consumers still wait for.

// resumePauses separate the times at which a new connection looks for consumers that wait for
// acknowledgements. It looks again, because a cluster may still be starting.
var resumePauses = [...]time.Duration{0, 2 * time.Second, 8 * time.Second, 30 * time.Second}

// resumeAcks asks the peer for the acknowledgements of deliveries that its clients may have got before
// a restart, or through another node.
func (c *conn) resumeAcks() {
	list, may := c.s.options().Unacknowledged, c.rights.receive
	onlyResponds := c.responses.permission != nil && len(may.Allow) == 0
	if list == nil || onlyResponds || !may.PermitsSome(ackPrefix+">", "") {
		return
	}
	scan, leave := c.s.joinScan(c.about.Account)
	defer leave()
	for _, pause := range resumePauses {
		if !retry.Sleep(c.ctx, pause) {
			return
		}
		names := scan.since(c.ctx, time.Now().Add(-pause/2), func() []string { return list(c.ctx, c.about.Account) })
		c.mu.Lock()
		for _, name := range names[:min(len(names), maxExpected/4)] {
			const numbers = "*.*.*.*.*"
			short := ackPrefix + name + "."
			// Permissions name the short form, so its denial also hides the long one.
			if len(name) > 2*maxName || strings.ContainsAny(name, separators) || guard.Covers(may.Deny, short+numbers, "") {
				continue
			}
			c.expect([]byte(short), numbers)
			c.expect([]byte(c.replies.acks.own+name+"."), numbers)
		}
		c.mu.Unlock()
	}
}

// consumerScan is the last list of an account's consumers that wait for acknowledgements. The
// account's new connections share it, because many of them come at once after a restart.
type consumerScan struct {
	users int // guarded by the server's mu

	turn  chan struct{} // a lock for the following fields, which a context can stop waiting for
	began time.Time
	names []string
}

// joinScan returns the account's scan. It is forgotten when its last user has called leave.
func (s *Server) joinScan(account string) (scan *consumerScan, leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.scans == nil {
		s.scans = map[string]*consumerScan{}
	}
	if s.scans[account] == nil {
		s.scans[account] = &consumerScan{turn: make(chan struct{}, 1)}
	}
	scan = s.scans[account]
	scan.users++
	return scan, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		scan.users--
		if scan.users == 0 {
			delete(s.scans, account)
		}
	}
}

// since returns the result of a scan that began at t or later. It calls list if there is none. The
// caller must not change the result.
func (s *consumerScan) since(ctx context.Context, t time.Time, list func() []string) []string {
	select {
	case <-ctx.Done():
		return nil
	case s.turn <- struct{}{}:
	}
	defer func() { <-s.turn }()
	if s.began.Before(t) {
		began, names := time.Now(), list()
		if ctx.Err() != nil { // the list may be incomplete
			return nil
		}
		s.began, s.names = began, names
	}
	return s.names
}
