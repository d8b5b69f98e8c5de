package deliver

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/history"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/broker/sender"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// selects returns the subject of m without the prefix, and where m has come from. ok is false if m is not for subscribers.
// withOwn includes an import's messages that have this edge's name, which a former computer may have sent.
func (s *Spec) selects(m *storage.Message, withOwn bool) (local string, from broker.LinkEnd, ok bool) {
	if !slices.ContainsFunc(s.Subjects, func(pattern string) bool { return subject.Matches(pattern, m.Subject) }) {
		return "", from, false
	}
	edge, _ := command.Exporter(m.Header)
	if _, copied := wire.HeaderValue(m.Header, command.HeaderCopied); copied {
		edge = nil
	}
	if !s.isImport() {
		return m.Subject, broker.LinkEnd{Edge: string(edge)}, true
	}
	local = strings.TrimPrefix(m.Subject, s.Prefix+".")
	isOwn := string(edge) == s.Edge
	return local, broker.LinkEnd{Hub: true}, withOwn || !isOwn
}

// epochOf returns the epoch in which the stream has stored a sequence, and that epoch's last sequence.
func epochOf(l history.List, seq uint64) (id, through uint64) {
	through = math.MaxUint64
	for i, e := range slices.Backward(l) {
		if e.Last < seq || i == 0 {
			return e.ID, through
		}
		through = min(through, e.Last)
	}
	return 0, through
}

// firstStored returns when the first stream on its way has stored m.
func firstStored(m *storage.Message) time.Time {
	value, _ := wire.HeaderValue(m.Header, command.HeaderTime)
	_, copied := wire.HeaderValue(m.Header, command.HeaderCopied)
	if t, err := time.Parse(time.RFC3339Nano, string(value)); err == nil && !copied {
		return t
	}
	return time.Unix(0, m.Time)
}

// AppendHeader appends the header with which subscribers get m at the given time. It has what remains of the Message
// Expiry, and nothing that instructs a server.
func AppendHeader(dst []byte, m *storage.Message, now time.Time) (_ []byte, expired bool) {
	const first = "NATS/1.0\r\n"
	b := append(dst, first...)
	for key, value := range wire.Headers(m.Header) {
		if string(key) == mqttheader.Expiry {
			seconds, err := strconv.ParseUint(string(value), 10, 32)
			if err != nil {
				continue
			}
			age := uint64(max(now.Sub(firstStored(m)), 0) / time.Second)
			if age >= max(seconds, 1) {
				return dst, true
			}
			value = strconv.AppendUint(nil, seconds-age, 10)
		}
		if isContent(key) {
			b = append(b, key...)
			b = append(b, ": "...)
			b = append(b, value...)
			b = append(b, "\r\n"...)
		}
	}
	if len(b) == len(dst)+len(first) {
		return b[:len(dst)], false
	}
	return append(b, "\r\n"...), false
}

// isContent reports whether a header is meant for subscribers.
func isContent(key []byte) bool {
	switch string(key) {
	case sender.HeaderUser, sender.HeaderClient, "Nats-Msg-Id":
		return true
	}
	if bytes.HasPrefix(key, []byte(mqttheader.Prefix)) {
		return mqttheader.IsContent(key)
	}
	return !bytes.HasPrefix(key, []byte("Nats-"))
}
