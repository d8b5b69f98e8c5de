package leafnode

import (
	"cmp"
	"sync"
	"time"
)

// incidentLifetime outlasts the pauses of a peer, a mirror or a consumer that keeps trying.
const incidentLifetime = 5 * time.Minute

// incident remembers the latest peer or stream that has had one kind of problem.
type incident struct {
	mu   sync.Mutex
	peer string
	time time.Time
}

func (i *incident) report(peer string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.peer, i.time = cmp.Or(peer, "without a name"), time.Now()
}

// recent names the peer, or returns "" if the problem is over.
func (i *incident) recent() string {
	i.mu.Lock()
	defer i.mu.Unlock()
	if time.Since(i.time) >= incidentLifetime {
		return ""
	}
	return i.peer
}

// TooLargeFor names a peer for which a message was recently too large, or returns "".
func (s *Server) TooLargeFor() string { return s.oversize.recent() }

// TooManySubsWith names a peer on whose connection either side has recently refused a subscription for
// its limit, or returns "".
func (s *Server) TooManySubsWith() string { return s.overSubs.recent() }

// Namesakes returns a name under which two servers have recently replaced each other, or "".
func (s *Server) Namesakes() string { return s.namesake.recent() }

// LostFor names a peer whose connection has recently ended with messages that it had not got, or returns "".
func (s *Server) LostFor() string { return s.unsent.recent() }
