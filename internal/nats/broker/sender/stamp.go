package sender

import (
	"bytes"
	"slices"
	"unicode/utf8"

	"petiole/internal/nats/wire"
)

// The headers that name a message's sender. Their values are percent-encoded.
const (
	HeaderUser   = headerPrefix + "User"
	HeaderClient = headerPrefix + "Client"

	headerPrefix = "Nats-Sender-"
)

var forged = wire.ReservePrefix(headerPrefix)

// Strip returns a header block without the headers that name a sender. It does not modify header.
func Strip(header []byte) []byte { return forged.Strip(header) }

// maxClient is the most bytes of a client's name, before it is encoded.
const maxClient = 128

// ClientName shortens the name that a client has chosen. It splits no character.
func ClientName(name string) string {
	n := min(len(name), maxClient)
	for 0 < n && n < len(name) && !utf8.RuneStart(name[n]) {
		n--
	}
	return name[:n]
}

const firstLine, lineEnd = "NATS/1.0\r\n", "\r\n"

// Stamp is a header block that names one sender. It is empty if that has no name. It is immutable.
type Stamp []byte

// NewStamp returns the stamp for a user and a client, either of which may be empty.
func NewStamp(user, client string) Stamp {
	var block []byte
	for _, h := range [][2]string{{HeaderUser, user}, {HeaderClient, client}} {
		if h[1] != "" {
			block = wire.WithHeader(nil, block, h[0], string(wire.AppendEscaped(nil, []byte(h[1]), '%')))
		}
	}
	return slices.Clip(block)
}

// Append appends to dst a header block, which may be empty, with the stamp's lines. They come first,
// so that no malformed line of the client can hide them.
func (s Stamp) Append(dst, header []byte) []byte {
	first := bytes.IndexByte(header, '\n') + 1
	switch {
	case len(s) == 0:
		return append(dst, header...)
	case first == 0:
		return append(dst, s...)
	}
	lines := s[len(firstLine) : len(s)-len(lineEnd)]
	return append(append(append(dst, header[:first]...), lines...), header[first:]...)
}
