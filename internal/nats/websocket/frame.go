// Package websocket implements RFC 6455 and its compression (RFC 7692), for
// protocols that are byte streams. The boundaries of frames and messages mean nothing to them.
//
// [Upgrade] answers the HTTP request. After that the package does no I/O: a [Decoder] turns the
// client's frames into bytes, and the Append functions build the server's frames. So the caller keeps
// its own buffers, non-blocking writes and deadlines, and a read may end anywhere in a frame.
//
// Leaf nodes use a [Conn] instead, which does the I/O itself. [Server] and [Client] return its two ends.
package websocket

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/klauspost/compress/flate"
)

// The first two bytes of a frame (RFC 6455, section 5.2).
const (
	bitFinal      = 0x80
	bitCompressed = 0x40
	bitsReserved  = 0x30
	bitsOpcode    = 0x0f

	bitMasked = 0x80
	length16  = 126 // the length follows in two bytes
	length64  = 127 // the length follows in eight bytes
)

// Opcodes. Those from opClose on are control frames.
const (
	opContinue = 0
	opText     = 1
	opBinary   = 2
	opClose    = 8
	opPing     = 9
	opPong     = 10
)

// Status is the code in a close frame (RFC 6455, section 7.4).
type Status uint16

// The status codes that the server sends.
const (
	StatusNormal          Status = 1000
	StatusGoingAway       Status = 1001
	StatusProtocolError   Status = 1002
	StatusUnsupportedData Status = 1003
	StatusNone            Status = 1005 // stands for a close frame without a code
	StatusInvalidData     Status = 1007
	StatusPolicyViolation Status = 1008
	StatusTooBig          Status = 1009
	StatusInternalError   Status = 1011
)

// allowed reports whether a close frame may carry s.
func (s Status) allowed() bool {
	return s >= 1000 && s <= 1003 || s >= 1007 && s <= 1014 || s >= 3000 && s <= 4999
}

const (
	// MaxHeader is the longest header of a frame that the server sends.
	MaxHeader = 4
	// MaxData is the most data in a frame that the server sends. The whole frame fits into 64 KiB.
	MaxData = 64<<10 - MaxHeader

	maxControl   = 125 // the most data in a control frame
	compressFrom = 64  // shorter data gains nothing from compression
)

// syncMarker ends a flushed DEFLATE block. A compressed message omits it.
const syncMarker = "\x00\x00\xff\xff"

func appendHeader(dst []byte, first byte, size int) []byte {
	if size < length16 {
		return append(dst, first, byte(size))
	}
	return binary.BigEndian.AppendUint16(append(dst, first, length16), uint16(size))
}

// AppendHeader appends the header of a binary message. The caller appends the size bytes of data,
// which are at most [MaxData].
func AppendHeader(dst []byte, size int) []byte { return appendHeader(dst, bitFinal|opBinary, size) }

// AppendCompressed appends a binary message with at most [MaxData] bytes of data. The message is
// compressed if that makes it shorter.
func AppendCompressed(dst, data []byte) []byte {
	if len(data) >= compressFrom {
		// Compress into the spare capacity of dst, after the room for the header.
		dst = slices.Grow(dst, MaxHeader+len(data))
		buf := bytes.NewBuffer(dst[len(dst):cap(dst)][MaxHeader:MaxHeader])
		err := flate.StatelessDeflate(buf, data, false, nil)
		if short, ok := bytes.CutSuffix(buf.Bytes(), []byte(syncMarker)); err == nil && ok && len(short) < len(data) {
			return append(appendHeader(dst, bitFinal|bitCompressed|opBinary, len(short)), short...)
		}
	}
	return append(AppendHeader(dst, len(data)), data...)
}

// AppendPing appends a ping without data.
func AppendPing(dst []byte) []byte { return appendHeader(dst, bitFinal|opPing, 0) }

// AppendPong appends the answer to a ping with the given data.
func AppendPong(dst, data []byte) []byte {
	return append(appendHeader(dst, bitFinal|opPong, len(data)), data...)
}

// AppendClose appends a close frame. The reason must be ASCII, because it is cut to fit.
func AppendClose(dst []byte, status Status, reason string) []byte {
	if status == StatusNone {
		return appendHeader(dst, bitFinal|opClose, 0)
	}
	reason = reason[:min(len(reason), maxControl-2)]
	dst = appendHeader(dst, bitFinal|opClose, 2+len(reason))
	return append(binary.BigEndian.AppendUint16(dst, uint16(status)), reason...)
}
