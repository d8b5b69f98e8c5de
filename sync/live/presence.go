package live

import "time"

// presenceTick is the interval at which a link looks at its peer while an acknowledgement is due.
const presenceTick = 250 * time.Millisecond

const ticksPerSecond = int(time.Second / presenceTick)

// presence decides whether the peer is away. It is pure. It counts ticks and not time, so that a
// stalled process does not blame its peer.
type presence struct {
	arrivals uint64 // the connection's arrivals at the latest write or tick
	due      bool   // something was written, and nothing has arrived since
	silent   int    // ticks for which that has been so
	pingedAt int    // the value of silent at the first ping; 0: no ping yet
	away     bool
}

// observe takes the connection's count of arrivals.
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

// tick counts one tick, and reports whether to send a ping. Ticks may stop once due is false.
func (p *presence) tick(arrivals uint64, rtt time.Duration) (ping bool) {
	if p.observe(arrivals); !p.due {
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
