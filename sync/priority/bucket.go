package priority

import "time"

const (
	burst   = 0.25 // seconds of the rate that a bucket holds
	maxDebt = 60   // seconds of the rate that a bucket may owe

	// minRatePiece is the smallest piece under a rate, in bytes. Headers would outweigh a smaller one.
	minRatePiece = 250
)

// bucket is the token bucket that enforces a rate on the wire. It does no I/O.
//
// A writer pays for its piece in advance. Headers, acknowledgements, retransmissions and control
// frames are charged when the transport's count of sent bytes shows them.
type bucket struct {
	rate    float64 // bytes per second; 0: no limit
	tokens  float64 // negative: a debt
	at      time.Time
	wire    uint64 // the transport's count at that time
	prepaid uint64 // bytes that were paid, and that the transport has not counted yet
}

// setRate changes the rate. wire is the transport's count of sent bytes.
func (b *bucket) setRate(now time.Time, wire uint64, rate int64) {
	if b.rate == 0 || rate == 0 {
		*b = bucket{at: now, wire: wire}
	}
	b.settle(now, wire)
	b.rate = float64(rate)
}

// settle adds the tokens for the time that has passed, and charges what the transport has sent.
func (b *bucket) settle(now time.Time, wire uint64) {
	sent := wire - min(wire, b.wire)
	covered := min(sent, b.prepaid)
	b.tokens += b.rate*now.Sub(b.at).Seconds() - float64(sent-covered)
	b.tokens = min(max(b.tokens, -maxDebt*b.rate), burst*b.rate)
	b.at, b.wire, b.prepaid = now, b.wire+sent, b.prepaid-covered
}

// pay charges n bytes that are about to be sent.
func (b *bucket) pay(n int) {
	if b.rate > 0 {
		b.tokens, b.prepaid = b.tokens-float64(n), b.prepaid+uint64(n)
	}
}

// wait returns the time until the bucket has no debt.
func (b *bucket) wait() time.Duration {
	if b.tokens >= 0 {
		return 0
	}
	return time.Duration(-b.tokens/b.rate*float64(time.Second)) + time.Millisecond
}

// piece returns how many bytes a writer may pass at a time. A piece leaves a debt of its size and
// its headers, so it is half a burst, unless that would leave packets half empty.
func (b *bucket) piece() int {
	if b.rate == 0 {
		return maxPiece
	}
	half := int(min(b.rate*burst/2, maxPiece))
	if half >= step {
		return half / step * step // a multiple of step fills its packets
	}
	return min(max(2*half, minRatePiece), step)
}
