package session

import (
	"context"
	"time"
)

// DrainTime is how long an edge waits for large messages before a planned end of its connection.
const DrainTime = time.Minute

// Drain precedes [Session.Leave]. It lets the large messages finish that are under way, and reports false if
// they have not within [DrainTime]. An edge that then keeps the connection must call resume.
func (s *Session) Drain() (drained bool, resume func()) {
	ctx, cancel := context.WithTimeout(s.ctx, DrainTime)
	defer cancel()
	for i := range s.services {
		if draining := s.services[i].Draining; draining != nil {
			return draining(ctx)
		}
	}
	return true, func() {}
}

// Leave lets the services finish what is under way, for at most timeout. An edge calls it when it has
// another connection, and must end this one afterwards.
func (s *Session) Leave(timeout time.Duration) {
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	for i := range s.services {
		if leaving := s.services[i].Leaving; leaving != nil {
			leaving(ctx)
		}
	}
}
