package priority

import (
	"slices"
	"time"

	"petiole/sync/frame"
	"petiole/sync/transport"
)

const (
	// maxHigh bounds the unread bytes of live messages of high priority.
	maxHigh = 1 << 20
	// laneHead is the number of bytes at the start of a lane that never wait. They hold the frame
	// that names the lane.
	laneHead = 32
	// turn is how long less urgent lanes leave the room to a bulk writer that has just passed a piece.
	// The writer needs a moment to return with the next one.
	turn = 5 * time.Millisecond
	// stallAfter is the time after which a lane that the peer does not read counts as stalled on any line.
	stallAfter = 5 * time.Second
)

// scheduler decides which writer passes how many bytes to the transport, and when. It does no I/O.
type scheduler struct {
	on      bool // the peer reports what it reads, so the window applies
	size    size
	bucket  bucket
	lanes   map[uint64]*flight // by lane ID
	waiting []*request         // by urgency, and then by age

	turnOf   transport.Urgency // the urgency of the bulk writer whose turn it is
	turnEnds time.Time
}

// request is a writer's wish to pass bytes.
type request struct {
	lane    *flight
	bytes   int
	waited  bool
	raised  bool     // see raiseSharing
	granted chan int // gets the number of bytes that may pass; it has room for one value
}

// load counts the unread bytes of each kind of lane.
type load struct{ high, live, bulk int }

func (l *load) add(u transport.Urgency, n int) {
	switch u {
	case transport.UrgencyLiveHigh:
		l.high += n
	case transport.UrgencyLive:
		l.live += n
	default:
		l.bulk += n
	}
}

func (l *load) total() int { return l.high + l.live + l.bulk }

// fits reports whether a lane may add to the load. Only lanes that are at least as urgent count
// against it, so a live message never waits for bulk data.
func (l *load) fits(u transport.Urgency, window int) bool {
	if u == transport.UrgencyLive {
		return l.high+l.live < window
	}
	return l.total() < window
}

// active reports whether writers have to ask before they write.
func (s *scheduler) active() bool { return s.on || s.bucket.rate > 0 }

// enqueue adds a request after those that are at least as urgent.
func (s *scheduler) enqueue(r *request) {
	i := len(s.waiting)
	r.raised = false
	for i > 0 && s.waiting[i-1].rank() > r.rank() {
		i--
	}
	s.waiting = slices.Insert(s.waiting, i, r)
	s.raiseSharing()
}

// remove forgets a lane. Its writer, if one waits, gets a grant of 0 bytes.
func (s *scheduler) remove(id uint64) {
	s.waiting = slices.DeleteFunc(s.waiting, func(r *request) bool {
		gone := r.lane == s.lanes[id]
		if gone {
			r.granted <- 0
		}
		return gone
	})
	delete(s.lanes, id)
}

// dispatch grants the requests that may pass now. It returns the time after which others may pass
// without a report from the peer, or 0 if there is no such time. rtt is the transport's estimate.
func (s *scheduler) dispatch(now time.Time, rtt time.Duration) (again time.Duration) {
	if len(s.waiting) == 0 {
		return 0
	}
	// A lane that the peer does not read, perhaps because its stream is full, must not keep the
	// window from the others. Its bytes stop counting after a while, and it alone waits.
	patience := time.Second + 2*max(rtt, min(s.size.rtt, 5*time.Second))
	var l load
	for _, f := range s.lanes {
		if now.Sub(f.progress) < patience {
			l.add(f.urgency, f.unread())
		}
	}
	if s.size.baseExpired(now) && l.live+l.bulk < step {
		s.size.resetBase(now)
	}
	window := s.size.usable()
	if s.size.baseExpired(now) {
		window = l.high + step
	}
	s.waiting = slices.DeleteFunc(s.waiting, func(r *request) bool {
		f := r.lane
		n := min(r.bytes, s.allowance(now, r, l.fits(f.urgency, window), now.Sub(f.progress) >= patience))
		if n == 0 {
			r.waited = true
			return false
		}
		if f.urgency >= transport.UrgencyBulkHigh && f.sent >= laneHead && (r.waited || n < r.bytes) {
			s.turnOf, s.turnEnds = f.urgency, now.Add(turn)
		}
		s.pass(now, f, n, l.total())
		l.add(f.urgency, n)
		r.granted <- n
		return true
	})
	return s.nextChange(now, patience)
}

// allowance returns how many bytes a lane may pass now. fits says that the window has room for it,
// and stalled that the peer has stopped reading it.
func (s *scheduler) allowance(now time.Time, r *request, fits, stalled bool) int {
	f := r.lane
	windowed := s.on && !f.ended
	switch {
	case f.urgency == transport.UrgencyLiveHigh:
		if f.unread() < maxHigh {
			return maxPiece
		}
	case windowed && (!fits || stalled && f.unread() >= step):
	case s.bucket.wait() > 0:
	case r.rank() > s.turnOf && now.Before(s.turnEnds):
	case windowed:
		return min(s.size.piece(), s.bucket.piece())
	default:
		return s.bucket.piece()
	}
	return laneHead - int(min(f.sent, laneHead))
}

// pass records that n bytes go to the transport. others is the number of bytes under way.
func (s *scheduler) pass(now time.Time, f *flight, n, others int) {
	s.bucket.pay(n)
	if s.on && !f.ended {
		f.add(now, n, others)
	} else {
		f.skip(n)
	}
}

// nextChange returns the time until the bucket's debt is paid, a turn ends, or a lane's bytes stop
// counting. It returns 0 if no writer waits, or if none of that will happen.
func (s *scheduler) nextChange(now time.Time, patience time.Duration) (next time.Duration) {
	if len(s.waiting) == 0 {
		return 0
	}
	consider := func(d time.Duration) {
		if d > 0 && (next == 0 || d < next) {
			next = d
		}
	}
	consider(s.bucket.wait())
	if s.waiting[len(s.waiting)-1].lane.urgency > s.turnOf {
		consider(s.turnEnds.Sub(now))
	}
	for _, f := range s.lanes {
		if f.unread() > 0 {
			consider(patience - now.Sub(f.progress))
		}
	}
	return next
}

// seen applies the peer's report.
func (s *scheduler) seen(now time.Time, report *frame.Seen) {
	var latest sample
	for _, l := range report.Lanes {
		f := s.lanes[l.ID]
		switch {
		case f == nil:
		case l.Read == frame.LaneEnded: // the writer may go on, so that the transport can tell it
			f.ended = true
			f.skip(0)
		default:
			if m, ok := f.read(now, l.Read); ok && m.sent.After(latest.sent) {
				latest = m
			}
		}
	}
	if latest.flight > 0 {
		latest.read = report.At
		s.size.observe(now, latest)
	}
}
