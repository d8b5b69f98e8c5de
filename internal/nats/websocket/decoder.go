package websocket

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math/bits"
	"sync"
	"unicode/utf8"

	"github.com/klauspost/compress/flate"
)

// Error is a client's violation of the protocol. The server closes the connection with its status.
type Error struct {
	Status Status
	Reason string
}

func (e *Error) Error() string { return "WebSocket: " + e.Reason }

// Decoder turns a client's frames into one byte stream. The input may be cut anywhere.
//
// Uncompressed data is passed on as it arrives, whatever length its frame announces. A compressed
// message is collected first, and then inflated only as fast as the caller reads it.
type Decoder struct {
	Compression bool // the handshake has agreed on compression
	Unmasked    bool // the handshake has agreed that the client need not mask its frames
	BinaryOnly  bool // a text frame is an error
	// MaxCompressed limits the bytes of a compressed message, both before and after inflation.
	MaxCompressed int
	// Ping is called with the data of each ping. The data is valid only during the call.
	Ping func(data []byte)

	// The current frame.
	head    [14]byte
	headLen int    // bytes collected in head
	inFrame bool   // the header is complete
	left    uint64 // bytes of the payload that have not arrived
	mask    uint32 // rotated so that its lowest byte applies to the next byte
	control []byte // the payload of a control frame

	// The current message.
	inMessage  bool
	compressed bool
	deflated   []byte    // the collected payload of a compressed message
	inflater   *inflater // set while a complete compressed message is being read

	input  []byte // frames that wait to be decoded
	status Status // from the client's close frame
	err    error  // ends the stream
}

// Decode replaces the frames in p by their data, and returns the length of that data. It may keep
// some input, or an error, for [Decoder.Read]. Call it only while [Decoder.Buffered] is false.
func (d *Decoder) Decode(p []byte) int {
	n, used := d.decode(p, p)
	d.Feed(p[used:])
	return n
}

// Feed keeps a copy of input for [Decoder.Read].
func (d *Decoder) Feed(input []byte) {
	if d.err == nil {
		d.input = append(d.input, input...)
	}
}

// Buffered reports whether [Decoder.Read] has work to do without new input.
func (d *Decoder) Buffered() bool { return len(d.input) > 0 || d.inflater != nil || d.err != nil }

// Read decodes the input that the decoder has kept. It may return 0 and no error. After all data it
// returns [io.EOF] if the client has sent a close frame, or an [*Error].
func (d *Decoder) Read(p []byte) (n int, err error) {
	for n < len(p) && d.err == nil && d.Buffered() {
		if d.inflater != nil {
			n += d.inflate(p[n:])
			continue
		}
		written, used := d.decode(p[n:], d.input)
		n += written
		d.input = d.input[used:]
		if len(d.input) == 0 {
			d.input = nil
		}
	}
	if n > 0 {
		return n, nil
	}
	return 0, d.err
}

// CloseStatus returns the status of the client's close frame, or 0 if there was none.
func (d *Decoder) CloseStatus() Status { return d.status }

// decode decodes frames from src into dst, which may be the same slice. It stops when dst is full,
// after a compressed message, and at an error.
func (d *Decoder) decode(dst, src []byte) (written, used int) {
	for used < len(src) && d.err == nil && d.inflater == nil {
		if !d.inFrame {
			used += d.readHeader(src[used:])
		}
		if !d.inFrame {
			continue
		}
		payload := src[used:]
		payload = payload[:min(uint64(len(payload)), d.left)]
		switch {
		case d.head[0]&bitsOpcode >= opClose:
			d.control = d.appendUnmasked(d.control, payload)
		case d.compressed:
			d.deflated = d.appendUnmasked(d.deflated, payload)
		case written == len(dst) && len(payload) > 0:
			return written, used
		default:
			payload = payload[:min(len(payload), len(dst)-written)]
			d.unmask(dst[written:], payload)
			written += len(payload)
		}
		used += len(payload)
		d.left -= uint64(len(payload))
		if d.left == 0 {
			d.endFrame()
		}
	}
	return written, used
}

// readHeader collects the header of a frame from src, and returns the number of bytes that it took.
func (d *Decoder) readHeader(src []byte) int {
	had := d.headLen
	have := had + copy(d.head[had:], src)
	size, length, masked := 2, uint64(d.head[1]&^bitMasked), d.head[1]&bitMasked != 0
	switch length {
	case length16:
		size, length = 4, uint64(binary.BigEndian.Uint16(d.head[2:]))
	case length64:
		size, length = 10, binary.BigEndian.Uint64(d.head[2:])
	}
	d.mask = 0
	if masked {
		d.mask = binary.LittleEndian.Uint32(d.head[size:])
		size += 4
	}
	if have < size { // what was parsed above is incomplete
		d.headLen = have
		return have - had
	}
	d.headLen, d.left = 0, length
	d.beginFrame(masked)
	return size - had
}

// beginFrame checks the complete header of a frame.
func (d *Decoder) beginFrame(masked bool) {
	first := d.head[0]
	op, compressed := first&bitsOpcode, first&bitCompressed != 0
	begins := op == opText || op == opBinary
	switch {
	case op > opPong || op > opBinary && op < opClose:
		d.fail(StatusProtocolError, "unknown opcode")
	case first&bitsReserved != 0 || compressed && (!d.Compression || !begins):
		d.fail(StatusProtocolError, "a reserved bit is set")
	case !masked && !d.Unmasked:
		d.fail(StatusProtocolError, "the frame is not masked")
	case d.left>>63 != 0:
		d.fail(StatusProtocolError, "the length is negative")
	case op >= opClose && (first&bitFinal == 0 || d.left > maxControl):
		d.fail(StatusProtocolError, "a control frame is fragmented or too long")
	case begins && d.inMessage:
		d.fail(StatusProtocolError, "a message begins inside another")
	case op == opContinue && !d.inMessage:
		d.fail(StatusProtocolError, "a continuation frame has no message")
	case op == opText && d.BinaryOnly:
		d.fail(StatusUnsupportedData, "the protocol needs binary frames")
	case begins:
		d.inMessage, d.compressed = true, compressed
	}
	if d.err == nil && op < opClose && d.compressed && uint64(len(d.deflated))+d.left > uint64(d.MaxCompressed) {
		d.fail(StatusTooBig, "a compressed message is too large")
	}
	d.inFrame = d.err == nil
}

// endFrame acts on a frame whose payload is complete.
func (d *Decoder) endFrame() {
	d.inFrame = false
	switch op := d.head[0] & bitsOpcode; {
	case op == opClose:
		d.closed(d.control)
	case op == opPing:
		d.Ping(d.control)
	case op == opPong:
	case d.head[0]&bitFinal != 0:
		d.inMessage = false
		if d.compressed {
			d.inflater, d.deflated = newInflater(d.deflated), nil
		}
	}
	d.control = d.control[:0]
}

// closed ends the stream at a close frame.
func (d *Decoder) closed(payload []byte) {
	status := StatusNone
	if len(payload) >= 2 {
		status = Status(binary.BigEndian.Uint16(payload))
	}
	switch {
	case len(payload) > 0 && !status.allowed():
		d.fail(StatusProtocolError, "invalid close status")
	case len(payload) > 0 && !utf8.Valid(payload[2:]):
		d.fail(StatusInvalidData, "the close reason is not UTF-8")
	default:
		d.status, d.err = status, io.EOF
	}
}

func (d *Decoder) fail(status Status, reason string) { d.err = &Error{status, reason} }

func (d *Decoder) appendUnmasked(dst, payload []byte) []byte {
	dst = append(dst, payload...)
	tail := dst[len(dst)-len(payload):]
	d.unmask(tail, tail)
	return dst
}

// unmask writes the unmasked bytes of src to dst. The slices may overlap if dst does not begin after
// src.
func (d *Decoder) unmask(dst, src []byte) {
	le, mask := binary.LittleEndian, d.mask
	wide := uint64(mask)<<32 | uint64(mask)
	for len(src) >= 32 && len(dst) >= 32 {
		le.PutUint64(dst, le.Uint64(src)^wide)
		le.PutUint64(dst[8:], le.Uint64(src[8:])^wide)
		le.PutUint64(dst[16:], le.Uint64(src[16:])^wide)
		le.PutUint64(dst[24:], le.Uint64(src[24:])^wide)
		dst, src = dst[32:], src[32:]
	}
	for i, b := range src {
		dst[i] = b ^ byte(mask)
		mask = bits.RotateLeft32(mask, -8)
	}
	d.mask = mask
}

// inflater reads one compressed message.
type inflater struct {
	src  bytes.Reader
	data io.Reader
	size int // bytes inflated so far
}

var inflaters = sync.Pool{New: func() any {
	f := &inflater{}
	f.data = flate.NewReader(&f.src)
	return f
}}

func newInflater(deflated []byte) *inflater {
	const finalBlock = "\x01" + syncMarker // an empty block that makes the reader report the end
	f := inflaters.Get().(*inflater)
	f.src.Reset(append(deflated, syncMarker+finalBlock...))
	f.size = 0
	_ = f.data.(flate.Resetter).Reset(&f.src, nil) // never fails
	return f
}

// inflate reads from the current compressed message.
func (d *Decoder) inflate(p []byte) int {
	f := d.inflater
	n, err := f.data.Read(p)
	switch f.size += n; {
	case f.size > d.MaxCompressed:
		n -= min(n, f.size-d.MaxCompressed)
		d.fail(StatusTooBig, "a compressed message is too large")
	case err == nil:
		return n
	case !errors.Is(err, io.EOF):
		d.fail(StatusInvalidData, "a compressed message is damaged")
	}
	f.src.Reset(nil)
	inflaters.Put(f)
	d.inflater = nil
	return n
}
