// Package peering is the protocol that routes and gateways share: frames, connections, the
// handshake, interest, messages and calls. It knows nothing about the topology.
package peering

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"petiole/internal/base/varint"
)

// Type is the kind of a frame. Integers of fixed width are big-endian, others are varints. A text
// has a length prefix.
//
//	 0               4      5               9
//	┌───────────────┬──────┬───────────────┬─────────┐
//	│ length uint32 │ type │ crc32c uint32 │ content │
//	└───────────────┴──────┴───────────────┴─────────┘
//	  of content             over the bytes before it and the content
//
// Rare frames hold JSON, so that later versions can add fields.
type Type uint8

// The frame types. Their values are never reused, and a node skips types that it does not know.
const (
	typeHello        Type = iota + 1 // JSON: the first frame of both ends
	typeRefusal                      // JSON: sent instead of the handshake frame, to refuse the connection
	typeBeat                         // a heartbeat: the sender's clock, to be echoed
	typeEcho                         // the response to a heartbeat, which repeats its content
	TypeNodes                        // JSON: addresses of further nodes
	TypeUpdate                       // JSON: a change of the sender's state
	TypeInterest                     // a change of the sender's subscriptions
	TypeEnd                          // the sender has sent all the subscriptions that it had when the connection began
	TypeMessage                      // a message for subscribers
	TypeDirected                     // a message for internal handlers
	TypeEntering                     // a message that came in through a gateway, for the receiving node to publish in the cluster
	TypeFence                        // the number of subscription changes that the receiver must apply before the messages that follow
	TypeOpaque                       // a Raft frame, whose content this package does not interpret
	typeCall                         // a request to a service
	typeResponse                     // the result of a call
	typeCancel                       // the caller has cancelled a call
	TypeCatalog                      // JSON: changes of a cluster's streams
	TypeBye                          // the sender is shutting down, and has sent all its messages
	TypePause                        // asks to pause a stream's publishers; holds the stream, and the bytes queued for it at the frame's sender
	TypeSlowReader                   // a subject, and whether its subscribers at the sender lag
	TypeResume                       // resumes a route after the node was silent; holds the sender's current Hello.Opaque
	TypeProgress                     // empty: the frame's sender is still reading messages
	TypeConfirmation                 // the number of a part of a confirmation; then, unless its stream has the message, a broker.Cause and the reason
	TypeMark                         // empty: a request on the calls lane, whose answer follows the messages that were queued by then
	TypeEcho                         // empty: follows messages, and returns after the reports of their slow readers
)

const (
	frameHeader = 9
	// maxHello is the maximum size of a frame during the handshake, in bytes.
	maxHello = 1 << 20
	// MaxContent bounds the content of a Raft frame (TypeOpaque), a request and a response, in
	// bytes.
	MaxContent = 128 << 20
	maxFrame   = MaxContent + 1<<20
)

// ErrMalformed marks input that breaks the protocol.
var ErrMalformed = errors.New("malformed frame")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// beginFrame appends the header of a frame, whose content the caller appends next.
func beginFrame(dst []byte, t Type) []byte {
	return append(dst, 0, 0, 0, 0, byte(t), 0, 0, 0, 0)
}

// endFrame fills in the length and the checksum of the frame that begins at dst[at:].
func endFrame(dst []byte, at int) []byte {
	head, content := dst[at:at+frameHeader], dst[at+frameHeader:]
	binary.BigEndian.PutUint32(head, uint32(len(content)))
	binary.BigEndian.PutUint32(head[5:], crc32.Update(crc32.Checksum(head[:5], castagnoli), castagnoli, content))
	return dst
}

// AppendJSON appends a frame that holds doc as JSON.
func AppendJSON(dst []byte, t Type, doc any) []byte {
	b, err := json.Marshal(doc)
	if err != nil {
		panic(err) // cannot happen, because callers pass only plain structs
	}
	return Append(dst, t, b)
}

// Append appends a frame.
func Append(dst []byte, t Type, content []byte) []byte {
	return endFrame(append(beginFrame(dst, t), content...), len(dst))
}

// AppendNumber appends a frame that holds one number.
func AppendNumber(dst []byte, t Type, n uint64) []byte {
	return endFrame(binary.AppendUvarint(beginFrame(dst, t), n), len(dst))
}

// DecodeNumber is the inverse of AppendNumber.
func DecodeNumber(content []byte) (uint64, error) {
	in := varint.NewReader(content)
	n := in.Uint()
	return n, readErr(&in, "number")
}

// DecodeJSON is the inverse of AppendJSON.
func DecodeJSON(content []byte, doc any) error {
	if err := json.Unmarshal(content, doc); err != nil {
		return fmt.Errorf("%w: %v", ErrMalformed, err)
	}
	return nil
}

// frameReader reads frames. The content is valid until the next one is read.
type frameReader struct {
	r     *bufio.Reader
	head  [frameHeader]byte
	buf   []byte
	limit uint32
}

// keepBuffer is the size of the largest buffer that is reused, in bytes.
const keepBuffer = 2 << 20

func (r *frameReader) next() (Type, []byte, error) {
	if cap(r.buf) > keepBuffer {
		r.buf = nil
	}
	if _, err := io.ReadFull(r.r, r.head[:]); err != nil {
		return 0, nil, err
	}
	size, t := binary.BigEndian.Uint32(r.head[:]), Type(r.head[4])
	if size > r.limit {
		return 0, nil, fmt.Errorf("%w: type %d with %d bytes", ErrMalformed, t, size)
	}
	content, err := r.content(int(size))
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return 0, nil, err
	}
	if sum := crc32.Update(crc32.Checksum(r.head[:5], castagnoli), castagnoli, content); sum != binary.BigEndian.Uint32(r.head[5:]) {
		return 0, nil, fmt.Errorf("%w: type %d with a wrong checksum", ErrMalformed, t)
	}
	return t, content, nil
}

// content reads the n bytes of a frame's content. It returns a slice of the read buffer, and copies
// the bytes only if n is large compared with that buffer.
func (r *frameReader) content(n int) ([]byte, error) {
	if n <= max(r.r.Buffered(), r.r.Size()/4) {
		b, err := r.r.Peek(n)
		_, _ = r.r.Discard(len(b)) // cannot fail: the bytes are buffered
		return b[:len(b):len(b)], err
	}
	// The buffer grows with the bytes read, because the announced length is untrusted.
	const step = 1 << 20
	r.buf = r.buf[:0]
	for len(r.buf) < n {
		at := len(r.buf)
		more := min(n-at, max(step, at))
		if cap(r.buf)-at < more {
			r.buf = append(make([]byte, 0, at+more), r.buf...)
		}
		r.buf = r.buf[:at+more]
		if _, err := io.ReadFull(r.r, r.buf[at:]); err != nil {
			return nil, err
		}
	}
	return r.buf, nil
}

// more reports whether a whole frame has arrived that can be read without waiting.
func (r *frameReader) more() bool {
	if r.r.Buffered() < frameHeader {
		return false
	}
	head, err := r.r.Peek(frameHeader)
	return err == nil && r.r.Buffered() >= frameHeader+int(binary.BigEndian.Uint32(head))
}

func appendText[T string | []byte](dst []byte, s T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(s))), s...)
}

// readErr returns an error that wraps ErrMalformed if the reader in has failed, and otherwise nil.
// The argument what names the thing that was being decoded.
func readErr(in *varint.Reader, what string) error {
	if in.Failed() {
		return fmt.Errorf("%s: %w", what, ErrMalformed)
	}
	return nil
}
