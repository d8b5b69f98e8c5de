package link

import (
	"time"

	"petiole/internal/base/retry"
)

// futileSteps is for how many steps in a row TCP must be no faster.
const futileSteps = 2

// stay decides how long a link stays on TCP after lost packets have slowed QUIC down. It does no I/O.
type stay struct {
	quic     int64 // the bytes per second that QUIC has reached
	patience int   // the steps without a backlog after which the stay ends

	idle, futile int // steps in a row
}

// step takes the rate of the link's busier direction, and whether lost packets have limited either. It
// reports whether the stay is over, and whether that is because TCP does no better.
//
// The comparisons leave a factor of two, because QUIC's rate is from three seconds.
func (s *stay) step(rate int64, limited bool) (over, futile bool) {
	s.idle++
	if limited || rate >= s.quic/2 {
		s.idle = 0
	}
	s.futile++
	if !limited || rate >= 2*s.quic {
		s.futile = 0
	}
	futile = s.futile >= futileSteps
	return futile || s.idle >= s.patience, futile
}

// stayForBacklog waits until the stay or the session is over. It returns TCP's limit if that was the cause.
//
// The patience doubles with each change that soon follows another, so backlogs that come and go do not make the link flap.
func (s *uplink) stayForBacklog() (futile *heldBack) {
	step := s.e.conf.Timing.Idle / 5
	st := stay{quic: s.d.lossy.Rate, patience: int(s.e.changes.stay.pause.Last() / step)}
	for before := s.Conn().Stats(); retry.Sleep(s.Context(), step); {
		now, limit := s.Conn().Stats(), s.losses.latest.Load()
		bytes := max(now.BytesSent-before.BytesSent, now.BytesReceived-before.BytesReceived)
		before = now
		limited := limit != nil && time.Since(limit.at) < 3*step
		switch over, futile := st.step(int64(float64(bytes)/step.Seconds()), limited); {
		case futile:
			return limit
		case over:
			return nil
		}
	}
	return nil
}
