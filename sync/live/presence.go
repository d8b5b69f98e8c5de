package live

import "time"

// presenceTick is the interval at which a link checks for packets from its peer while a write is
// unacknowledged.
const presenceTick = 250 * time.Millisecond

const ticksPerSecond = int(time.Second / presenceTick)

// presence decides whether the peer has stopped answering. It does no I/O. It counts timer ticks
// rather than elapsed time, so that a stall of this process is not mistaken for the peer's silence.
type presence struct {
	arrivals uint64 // the connection's count of received packets at the latest write or tick
	due      bool   // something was written, and nothing has arrived since
	silent   int    // number of ticks since the unanswered write
	pingedAt int    // the value of the field silent when the first ping was sent; 0 if none was sent yet
	away     bool
}

// observe takes the connection's count of received packets. If that has changed, the peer is alive,
// and the state is reset.
func (p *presence) observe(arrivals uint64) {
	if arrivals != p.arrivals {
		*p = presence{arrivals: arrivals}
	}
}

// wrote records a write, which the peer's transport has to acknowledge.
func (p *presence) wrote(arrivals uint64) {
	p.observe(arrivals)
	p.due = true
}

// tick counts one timer tick, and reports whether to send a ping. The caller may stop its timer
// once p.due is false.
func (p *presence) tick(arrivals uint64, rtt time.Duration) (ping bool) {
	p.observe(arrivals)
	if !p.due {
		return false
	}
	p.silent++
	if p.pingedAt == 0 {
		if time.Duration(p.silent)*presenceTick >= 2*rtt+time.Second {
			p.pingedAt = p.silent
		}
		return p.pingedAt > 0
	}
	p.away = p.silent >= 2*p.pingedAt
	return p.away && (p.silent-2*p.pingedAt)%ticksPerSecond == 0
}
