package mqttsession

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strconv"
	"time"

	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
)

// QoS returns the QoS with which a message was published.
func QoS(header []byte) byte {
	if v, _ := wire.HeaderValue(header, mqttheader.QoS); len(v) == 1 && (v[0] == '1' || v[0] == '2') {
		return v[0] - '0'
	}
	return 0
}

// Expired reports whether a message has expired at the given age.
func Expired(header []byte, age time.Duration) bool {
	seconds, expires := lifetime(header)
	return expires && age/time.Second >= time.Duration(seconds)
}

// lifetime returns the seconds after which a message expires.
func lifetime(header []byte) (seconds uint64, expires bool) {
	v, ok := wire.HeaderValue(header, mqttheader.Expiry)
	if !ok {
		return 0, false
	}
	seconds, err := strconv.ParseUint(string(v), 10, 32)
	return max(seconds, 1), err == nil
}

// Origin returns the value of [mqttheader.Origin] for a client ID.
func Origin(clientID string) string { return hashOf(clientID) }

// Home returns the value of [mqttheader.Home] for a queue's UID. Client IDs are unique only within a queue.
func Home(queue [16]byte) string { return hashOf(string(queue[:]))[:16] }

// WithHome returns w, or a copy with [mqttheader.Home] if w has [mqttheader.Origin]. A will is composed before its client
// knows the queue.
func WithHome(w *Will, queue [16]byte) *Will {
	i := bytes.Index(w.Header, []byte("\r\n"+mqttheader.Origin+": "))
	if i < 0 {
		return w
	}
	homed := *w
	homed.Header = slices.Concat(w.Header[:i], []byte("\r\n"+mqttheader.Home+": "+Home(queue)), w.Header[i:])
	return &homed
}

// WithoutForeignOrigin removes [mqttheader.Origin] if the publisher has its session in another queue.
func WithoutForeignOrigin(header []byte, queue [16]byte) []byte {
	if !isForeign(header, queue) {
		return header
	}
	return WithoutOrigin(header)
}

// WithoutOrigin removes [mqttheader.Origin].
func WithoutOrigin(header []byte) []byte {
	if !bytes.Contains(header, []byte(mqttheader.Origin)) {
		return header
	}
	return wire.WithoutHeaders(nil, header, func(key []byte) bool { return string(key) == mqttheader.Origin })
}

// LocalOrigin returns [Envelope.Origin] for a header. The publisher may have written anything there.
func LocalOrigin(header []byte, queue [16]byte) string {
	v, ok := wire.HeaderValue(header, mqttheader.Origin)
	if !ok || len(v) != originLen || len(bytes.Trim(v, "0123456789abcdef")) > 0 || isForeign(header, queue) {
		return ""
	}
	return string(v)
}

func isForeign(header []byte, queue [16]byte) bool {
	home, ok := wire.HeaderValue(header, mqttheader.Home)
	return ok && string(home) != Home(queue)
}

// Passed reads [mqttheader.Passed].
func Passed(header []byte) (age time.Duration, ok bool) {
	v, ok := wire.HeaderValue(header, mqttheader.Passed)
	if !ok {
		return 0, false
	}
	millis, err := strconv.ParseUint(string(v), 10, 40)
	return time.Duration(millis) * time.Millisecond, err == nil
}

// Aged returns the header for a message that leaves the queue at the given age, with what remains of its expiry.
func Aged(header []byte, age time.Duration) []byte {
	v, _ := wire.HeaderValue(header, mqttheader.Expiry)
	seconds, err := strconv.ParseUint(string(v), 10, 32)
	if err != nil {
		return header
	}
	seconds -= min(uint64(age/time.Second), seconds)
	return wire.ReplaceHeader(nil, header, mqttheader.Expiry, strconv.FormatUint(seconds, 10))
}

const originLen = 32

func hashOf(s string) string {
	sum := sha256.Sum256([]byte(s))
	return hex.EncodeToString(sum[:originLen/2])
}

func publishedBy(header []byte, clientID string) bool {
	v, ok := wire.HeaderValue(header, mqttheader.Origin)
	return ok && string(v) == Origin(clientID)
}

// Envelope is what the queue stores about a message beside its contents. It is the first line of
// the stored header, so the queue uses the ordinary records of streams, and a publisher cannot
// forge it. The line has fields that spaces separate. Each begins with a letter.
type Envelope struct {
	QoS    byte
	Millis uint64 // when the message was queued, on the age clock
	Reply  string
	Groups []string // the shared subscriptions for which the broker chose the queue
	// GroupsOnly keeps the message from other subscriptions. They have it already if a member passes it on.
	GroupsOnly bool
	// Screened is set if the queue knew the subscriptions' access. Otherwise it took the message for all of them.
	Screened bool
	// Origin is the value of [mqttheader.Origin], if the publisher has its session in this queue.
	Origin string
	// Position is set if a deliverer has published the message.
	Position Position

	// These fields address a retained message to one subscription.
	Epoch, Place uint64
	Filter       string
}

// Position is the part of the broker's Position that the queue keeps. The machine does not use it.
type Position struct {
	Stream, Seq uint64
	Mixed       bool
}

const (
	headerStart   = "NATS/1.0\r\n"
	envelopeStart = headerStart + mqttheader.Queue + ":"
)

// Wrap appends the header to store: the envelope and the lines of the message's own header.
func (e *Envelope) Wrap(dst, header []byte) []byte {
	dst = append(append(dst, envelopeStart...), ' ', 'q', '0'+e.QoS, ' ', 't')
	dst = strconv.AppendUint(dst, e.Millis, 10)
	if e.Reply != "" {
		dst = append(append(dst, " r"...), e.Reply...)
	}
	for _, g := range e.Groups {
		dst = append(append(dst, " g"...), g...)
	}
	if e.GroupsOnly {
		dst = append(dst, " o"...)
	}
	if e.Screened {
		dst = append(dst, " s"...)
	}
	if e.Origin != "" {
		dst = append(append(dst, " n"...), e.Origin...)
	}
	if at := e.Position; at.Seq != 0 {
		dst = strconv.AppendUint(append(dst, " d"...), at.Stream, 10)
		dst = strconv.AppendUint(append(dst, " i"...), at.Seq, 10)
		if at.Mixed {
			dst = append(dst, " m"...)
		}
	}
	if e.Epoch != 0 {
		dst = strconv.AppendUint(append(dst, " e"...), e.Epoch, 10)
		dst = strconv.AppendUint(append(dst, " p"...), e.Place, 10)
		dst = hex.AppendEncode(append(dst, " f"...), []byte(e.Filter))
	}
	if _, lines, ok := bytes.Cut(header, []byte("\r\n")); ok && len(lines) > 0 {
		return append(append(dst, "\r\n"...), lines...)
	}
	return append(dst, "\r\n\r\n"...)
}

// Wrapped reports whether a header begins with an envelope.
func Wrapped(header []byte) bool { return bytes.HasPrefix(header, []byte(envelopeStart)) }

func cutEnvelope(stored []byte) (line, rest []byte, ok bool) {
	if line, ok = bytes.CutPrefix(stored, []byte(envelopeStart)); !ok {
		return nil, nil, false
	}
	return bytes.Cut(line, []byte("\r\n"))
}

// ReadEnvelope reads the envelope in a stored header.
func ReadEnvelope(stored []byte) (e Envelope, ok bool) {
	line, _, ok := cutEnvelope(stored)
	number := func(b []byte) uint64 {
		n, err := strconv.ParseUint(string(b), 10, 64)
		ok = ok && err == nil
		return n
	}
	for field := range bytes.SplitSeq(line, []byte(" ")) {
		if len(field) == 0 {
			continue
		}
		switch v := field[1:]; field[0] {
		case 'q':
			e.QoS = byte(number(v))
		case 't':
			e.Millis = number(v)
		case 'r':
			e.Reply = string(v)
		case 'g':
			e.Groups = append(e.Groups, string(v))
		case 'o':
			e.GroupsOnly = true
		case 's':
			e.Screened = true
		case 'n':
			e.Origin = string(v)
		case 'd':
			e.Position.Stream = number(v)
		case 'i':
			e.Position.Seq = number(v)
		case 'm':
			e.Position.Mixed = true
		case 'e':
			e.Epoch = number(v)
		case 'p':
			e.Place = number(v)
		case 'f':
			filter, err := hex.AppendDecode(nil, v)
			e.Filter, ok = string(filter), ok && err == nil
		}
	}
	return e, ok
}

// Unwrap returns the message's own header in a new buffer, or nil if it had none.
func Unwrap(stored []byte) []byte {
	_, rest, _ := cutEnvelope(stored)
	if len(rest) <= len("\r\n") {
		return nil
	}
	return append(append(make([]byte, 0, len(headerStart)+len(rest)), headerStart...), rest...)
}
