package leafnode

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"time"

	"github.com/klauspost/compress/s2"

	"petiole/internal/nats/wire"
)

// Sizes of the read buffer in bytes. It grows with the bytes that arrive, not with the size that a
// message announces.
const (
	minBuffer  = 4 << 10
	keptBuffer = 256 << 10 // a larger buffer is dropped when it is empty
)

// reader parses the operations of a connection.
type reader struct {
	from   io.Reader
	limits wire.Limits
	buf    []byte
	r, w   int // buf[r:w] is not parsed yet
	need   int // parsing is useless until that many bytes are there
	ev     wire.LeafEvent
}

// parse returns the next operation that has arrived completely, or nil. It is valid until the next
// call of a method.
func (in *reader) parse() (*wire.LeafEvent, error) {
	if in.w-in.r < max(in.need, 1) {
		return nil, nil
	}
	n, need, err := wire.NextLeaf(in.buf[in.r:in.w], in.limits, &in.ev)
	in.r, in.need = in.r+n, need
	if n == 0 {
		return nil, err
	}
	return &in.ev, nil
}

// fill reads once.
func (in *reader) fill() error {
	size, rest := len(in.buf), in.buf[in.r:in.w]
	switch {
	case size == 0, size > keptBuffer && len(rest) == 0:
		size = minBuffer
	case len(rest) == size, in.w == size && size < writeBlock:
		size *= 2
	}
	if size != len(in.buf) {
		in.buf = make([]byte, size)
		copy(in.buf, rest)
	} else if in.r > 0 {
		copy(in.buf, rest)
	}
	in.r, in.w = 0, len(rest)
	n, err := in.from.Read(in.buf[in.w:])
	in.w += n
	if n > 0 {
		return nil // the next read repeats an error
	}
	return err
}

// next waits for an operation.
func (in *reader) next() (*wire.LeafEvent, error) {
	for {
		if ev, err := in.parse(); ev != nil || err != nil {
			return ev, err
		}
		if err := in.fill(); err != nil {
			return nil, err
		}
	}
}

// decompress takes all that follows the last operation as S2.
func (in *reader) decompress() {
	in.from = newDecompressor(io.MultiReader(bytes.NewReader(slices.Clone(in.buf[in.r:in.w])), in.from))
	in.r, in.w, in.need = 0, 0, 0
}

// writer writes to a connection, with S2 if level is one of the levels.
type writer struct {
	to    io.Writer
	level string
	s2    *s2.Writer
	torn  bool // the last write may have ended inside an operation
}

func (w *writer) setLevel(level string) {
	if level != w.level && usesS2(level) {
		w.level, w.s2 = level, newCompressor(w.to, level)
	}
}

func (w *writer) write(p []byte) error {
	if w.s2 == nil {
		_, err := w.to.Write(p)
		return err
	}
	if _, err := w.s2.Write(p); err != nil {
		return err
	}
	return w.s2.Flush()
}

// document returns the line for INFO or CONNECT.
func document(verb string, doc any) []byte {
	text, _ := json.Marshal(doc) // cannot fail: the documents have only plain fields
	return slices.Concat([]byte(verb+" "), text, []byte("\r\n"))
}

// socket is a connection whose writes fail if the peer takes nothing for the time of its patience.
type socket struct {
	net.Conn
	patience func() time.Duration
	peeked   []byte // input that was read to see whether the peer begins with TLS
}

func (s *socket) Read(p []byte) (int, error) {
	if len(s.peeked) == 0 {
		return s.Conn.Read(p)
	}
	n := copy(p, s.peeked)
	s.peeked = s.peeked[n:]
	return n, nil
}

func (s *socket) Write(p []byte) (written int, err error) {
	_, resumes := s.Conn.(*net.TCPConn) // TLS and WebSocket cannot go on after a timeout
	for {
		_ = s.SetWriteDeadline(time.Now().Add(s.patience()))
		n, err := s.Conn.Write(p[written:])
		written += n
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return written, err
		}
		if n == 0 || !resumes {
			return written, errSlowDeadline
		}
	}
}

// peek reports whether the peer sends anything within d.
func (s *socket) peek(d time.Duration) bool {
	b := make([]byte, 1)
	_ = s.SetReadDeadline(time.Now().Add(d))
	n, _ := s.Conn.Read(b) // the next read repeats an error
	_ = s.SetReadDeadline(time.Time{})
	s.peeked = b[:n]
	return n > 0
}
