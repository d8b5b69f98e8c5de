package frame

import (
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"petiole/internal/base/varint"
)

// Frame types of [FeatureWindow], on the control lane.
//
//	seen    = milliseconds | (lane | bytes read)…
//	window  = on | rate | stopped [| allowance | retries]
//	reserve = lane | end | urgency
const (
	TypeSeen    Type = 0x30 // either: how far the sender has read the peer's lanes
	TypeWindow  Type = 0x31 // edge → hub: whether the window is on, and the edge's limits
	TypeReserve Type = 0x32 // either, and only after a window with an allowance: room in the monthly budget
)

// Seen reports the lanes that have been read since the previous report.
type Seen struct {
	At    time.Duration // the time of the latest read, from an origin that is fixed for the connection
	Lanes []LaneRead
}

// LaneRead is the number of bytes that have been read from a lane since it was opened.
type LaneRead struct{ ID, Read uint64 }

// LaneEnded is the value of [LaneRead.Read] for a lane that its reader has canceled.
const LaneEnded = math.MaxUint64

// maxSeenAt bounds [Seen.At], so that arithmetic on it cannot overflow.
const maxSeenAt = 50 * 365 * 24 * time.Hour

// Append appends s as one frame, or as several if it has very many lanes.
func (s *Seen) Append(dst []byte) []byte {
	const perFrame = 1024
	for lanes := s.Lanes; len(lanes) > 0; lanes = lanes[min(len(lanes), perFrame):] {
		c := binary.AppendUvarint(make([]byte, 0, 64), uint64(s.At.Milliseconds()))
		for _, l := range lanes[:min(len(lanes), perFrame)] {
			c = binary.AppendUvarint(binary.AppendUvarint(c, l.ID), l.Read)
		}
		dst = Append(dst, TypeSeen, c, false)
	}
	return dst
}

// DecodeSeen decodes the content of a frame of [TypeSeen].
func DecodeSeen(content []byte) (Seen, error) {
	in := varint.NewReader(content)
	at := in.Uint()
	s := Seen{At: time.Duration(at) * time.Millisecond}
	for in.Len() > 0 && !in.Failed() {
		s.Lanes = append(s.Lanes, LaneRead{ID: in.Uint(), Read: in.Uint()})
	}
	if in.Failed() || at > uint64(maxSeenAt.Milliseconds()) {
		return Seen{}, fmt.Errorf("seen: %w", ErrMalformed)
	}
	return s, nil
}

// Window is what an edge asks of the hub's lanes.
type Window struct {
	On      bool  // both ends apply the window and send [Seen]; a later frame cannot undo that
	Rate    int64 // bytes per second; 0: no limit
	Stopped uint8 // a bit for each urgency that must not send
	// Allowance is the number of bytes that the hub may have under way without a [Reserve]; 0: any.
	Allowance int64
	Retries   uint64 // rises when a refused reservation is worth another attempt
}

// Append appends w as a frame.
func (w *Window) Append(dst []byte) []byte {
	c := []byte{0}
	if w.On {
		c[0] = 1
	}
	c = append(binary.AppendUvarint(c, uint64(w.Rate)), w.Stopped)
	if w.Allowance > 0 {
		c = binary.AppendUvarint(binary.AppendUvarint(c, uint64(w.Allowance)), w.Retries)
	}
	return Append(dst, TypeWindow, c, false)
}

// DecodeWindow decodes the content of a frame of [TypeWindow].
func DecodeWindow(content []byte) (Window, error) {
	in := varint.NewReader(content)
	w := Window{On: in.Byte() != 0, Rate: int64(in.Uint()), Stopped: in.Byte()}
	if in.Len() > 0 {
		w.Allowance, w.Retries = int64(in.Uint()), in.Uint()
	}
	if in.Failed() || w.Rate < 0 || w.Allowance < 0 {
		return Window{}, fmt.Errorf("window: %w", ErrMalformed)
	}
	return w, nil
}

// Reserve asks the edge for room in its monthly budget, so that a lane of the hub can send up to the
// offset End. The edge returns the frame, with an End of 0 if it refuses. Without an urgency the frame
// gives up the room beyond End, and gets no answer.
type Reserve struct {
	Lane, End uint64
	Urgency   uint8
}

// Append appends r as a frame.
func (r Reserve) Append(dst []byte) []byte {
	return Append(dst, TypeReserve, append(binary.AppendUvarint(binary.AppendUvarint(nil, r.Lane), r.End), r.Urgency), false)
}

// DecodeReserve decodes the content of a frame of [TypeReserve].
func DecodeReserve(content []byte) (Reserve, error) {
	in := varint.NewReader(content)
	r := Reserve{Lane: in.Uint(), End: in.Uint(), Urgency: in.Byte()}
	if in.Failed() {
		return Reserve{}, fmt.Errorf("reserve: %w", ErrMalformed)
	}
	return r, nil
}
