package priority

import (
	"time"

	"petiole/sync/transport"
)

// maxPieces bounds the pieces that a lane remembers. Further bytes extend the last one.
const maxPieces = 1024

// flight tracks the bytes of one lane that the peer has not read yet. It does no I/O.
type flight struct {
	urgency    transport.Urgency
	sent, seen uint64
	pieces     []piece   // those that end after seen, oldest first
	progress   time.Time // when the peer last read, or first had enough to report
	shares     bool      // see [Lane.Share]
	ended      bool      // the peer has canceled the lane
}

// piece is a part of a lane that was passed to the transport in one write.
type piece struct {
	end         uint64    // the lane's offset after the piece
	flight      int       // the bytes under way on all lanes, including this piece
	began, left time.Time // when the transport's write began and returned; left is zero until then
}

func (f *flight) unread() int { return int(f.sent - f.seen) }

// add records a piece of n bytes. others is the number of bytes that were under way before it.
func (f *flight) add(now time.Time, n, others int) {
	if f.unread() < step {
		f.progress = now
	}
	f.sent += uint64(n)
	if len(f.pieces) < maxPieces {
		f.pieces = append(f.pieces, piece{began: now})
	}
	p := &f.pieces[len(f.pieces)-1]
	p.end, p.flight, p.left = f.sent, others+n, time.Time{}
}

// skip records n bytes that the window does not cover. No earlier byte is waited for afterwards.
func (f *flight) skip(n int) {
	f.sent += uint64(n)
	f.seen, f.pieces = f.sent, nil
}

// left records that the transport has taken the latest piece.
func (f *flight) left(now time.Time) {
	if len(f.pieces) > 0 {
		f.pieces[len(f.pieces)-1].left = now
	}
}

// read records that the peer has read the lane up to offset. It returns a sample for the last of
// these bytes, without the time of reading, or false if nothing is new.
//
// The transport does not tell when it sent that byte. The sample has the latest time that is known to
// be no later, because a delay that seems too short would spoil the base delay.
func (f *flight) read(now time.Time, offset uint64) (m sample, ok bool) {
	offset = min(offset, f.sent)
	if offset <= f.seen {
		return m, false
	}
	for from := f.seen; from < offset; {
		p := f.pieces[0]
		m = sample{sent: p.began, flight: p.flight}
		if p.end > offset {
			m.flight -= int(p.end - offset)
			break
		}
		if !p.left.IsZero() {
			m.sent = p.left
		}
		from, f.pieces = p.end, f.pieces[1:]
	}
	f.seen, f.progress = offset, now
	if len(f.pieces) == 0 {
		f.pieces = nil
	}
	return m, true
}
