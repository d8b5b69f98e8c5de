package lanes

import (
	"fmt"
	"slices"
	"time"

	"petiole/sync/live/traffic"
	"petiole/sync/priority"
	"petiole/sync/transport"
)

// lane queues and sends the live messages of one priority. It has a goroutine only while messages
// wait. It opens its one-way stream on the connection when the first message is sent.
type lane struct {
	Queue        // guarded by Set.mu, as is the field writing
	writing bool // a goroutine runs write
	out     *priority.Lane
	effort  effort         // only the writer uses it
	encode  Encoder        // outlives that goroutine, because keying its HMAC costs more than a tag
	idle    traffic.Signal // wakes when that goroutine ends; guarded by Set.mu, as are the fields below
	taken   time.Time      // when the first message of the writer's last batch was queued

	takenUnder *Table // the link's table when the writer took its batch; nil between batches
	takenBytes int    // the size of that batch; 0 between batches
	follows    precedence

	pauseAt               int            // consumers pause while the queue holds more bytes than this
	consumers, publishers traffic.Signal // wake when the queue has shrunk to pauseAt and to crowdedAt
}

// anyLane reports whether a lane matches. The caller holds mu.
func (s *Set) anyLane(match func(*lane) bool) bool {
	return slices.ContainsFunc(s.lanes[:], func(ln *lane) bool { return ln != nil && match(ln) })
}

// eachLane calls fn for each lane, with mu held.
func (s *Set) eachLane(fn func(*lane)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, ln := range s.lanes {
		if ln != nil {
			fn(ln)
		}
	}
}

// lane returns the lane of an urgency, which it creates if necessary. The caller holds mu.
func (s *Set) lane(u transport.Urgency, now time.Time) *lane {
	if s.lanes[u] == nil {
		s.lanes[u] = &lane{urgency: u, memory: s.memory, moved: now, pauseAt: minPauseAt}
	}
	return s.lanes[u]
}

// startWriter starts the lane's writer, unless it runs. The caller holds mu.
func (s *Set) startWriter(ln *lane, now time.Time) {
	if ln.writing || s.closed {
		return
	}
	ln.writing = true
	ln.carried(0, now)
	s.running.Go(func() {
		if err := s.write(ln); err != nil {
			s.session.Cancel(fmt.Errorf("write live messages: %w", err))
		}
	})
}
