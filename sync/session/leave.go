package session

import (
	"context"
	"time"
)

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
