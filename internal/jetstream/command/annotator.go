package command

import (
	"bytes"
	"strconv"
	"time"

	"petiole/internal/nats/wire"
)

// Annotator annotates the messages of one batch. It formats what they have in common only once.
type Annotator struct {
	*Annotation

	sent, stored string // the previous message's subject, without and with the prefix
	second       int64  // of the previous message's time
	clock        string // that second as text, without a zone
	slab         []byte // unused memory for header blocks
	head         nestedHead
}

// nestedHead is the start of the previous header block, up to the value of its origin's sequence. The messages of
// one edge often begin alike.
type nestedHead struct {
	sent, stored []byte // without and with the site's name; sent is nil if there is none
	reused       bool
}

// Alike returns for how many bytes the latest header block is known to equal the one before.
// Unless that is 0, both have kept an edge's origin, and end with [HeaderSite].
func (a *Annotator) Alike() int {
	if !a.head.reused {
		return 0
	}
	return len(a.head.stored)
}

// appendNested appends the header block with the site's name before the edge's. It returns false if that names no edge.
// The origin headers stay in their place. Sinks tell by it which other headers the edge has sent.
func (h *nestedHead) appendNested(dst, header []byte, site string) ([]byte, bool) {
	h.reused = h.sent != nil && bytes.HasPrefix(header, h.sent)
	if h.reused {
		return append(append(dst, h.stored...), header[len(h.sent):]...), true
	}
	h.sent = nil
	below, ok := wire.HeaderValue(header, HeaderEdge)
	if !ok {
		return dst, false
	}
	start := len(dst)
	dst = wire.ReplaceHeader(dst, header, HeaderEdge, site+" / "+string(below))
	fromName := header[min(cap(header)-cap(below), len(header)):] // below is a part of header, or nil
	if _, rest, found := bytes.Cut(fromName, []byte("\n"+HeaderSequence+": ")); found {
		h.sent, h.stored = header[:len(header)-len(rest)], append(h.stored[:0], dst[start:len(dst)-len(rest)]...)
	}
	return dst, true
}

// maxSlab bounds the memory that header blocks share, in bytes.
const maxSlab = 8 << 10

// Apply returns the annotated message. Up to share header blocks, from this one on, may share an allocation.
// Each of them then keeps the others in memory.
func (a *Annotator) Apply(m *IngestMsg, share int) IngestMsg {
	if m.Subject != a.sent || a.stored == "" {
		a.sent, a.stored = m.Subject, a.subject(m.Subject)
	}
	out := *m
	out.Subject = a.stored
	var block [384]byte
	if header := a.appendHeader(block[:0], m); len(header) > 0 {
		out.Header = a.keep(header, share)
	}
	return out
}

// appendHeader appends the message's new header block, or nothing if it keeps its own.
func (a *Annotator) appendHeader(dst []byte, m *IngestMsg) []byte {
	if a.Site != "" {
		if nested, ok := a.head.appendNested(dst, m.Header, a.Site); ok {
			dst = reopen(nested)
			return append(append(append(dst, HeaderSite+": "...), a.Site...), "\r\n\r\n"...)
		}
	}
	if a.Edge == "" {
		return dst
	}
	if len(m.Header) > 0 {
		dst = wire.WithoutHeaders(dst, m.Header, IsOriginHeader) // a publisher must not forge these
	}
	if len(dst) == 0 {
		dst = wire.AppendHeader(dst)
	}
	dst = append(append(reopen(dst), HeaderEdge+": "...), a.Edge...)
	dst = append(append(dst, "\r\n"+HeaderStream+": "...), a.Stream...)
	dst = strconv.AppendUint(append(dst, "\r\n"+HeaderSequence+": "...), m.Seq, 10)
	dst = a.appendTime(append(dst, "\r\n"+HeaderTime+": "...), time.Unix(0, m.Time))
	return append(dst, "\r\n\r\n"...)
}

// reopen removes the empty line that ends a header block.
func reopen(header []byte) []byte { return bytes.TrimSuffix(header, []byte("\r\n")) }

// appendTime appends t in UTC, as [time.RFC3339Nano] does.
func (a *Annotator) appendTime(dst []byte, t time.Time) []byte {
	if t.Unix() != a.second || a.clock == "" {
		var text [len(time.RFC3339)]byte
		a.second, a.clock = t.Unix(), string(bytes.TrimSuffix(t.UTC().AppendFormat(text[:0], time.RFC3339), []byte("Z")))
	}
	dst = append(dst, a.clock...)
	if ns := t.Nanosecond(); ns != 0 {
		point := len(dst)
		dst = bytes.TrimRight(strconv.AppendInt(dst, 1e9+int64(ns), 10), "0")
		dst[point] = '.' // in place of the 1 that has kept the leading zeros
	}
	return append(dst, 'Z')
}

// keep copies a header block to the heap.
func (a *Annotator) keep(header []byte, share int) []byte {
	n := len(header)
	if len(a.slab) < n {
		a.slab = make([]byte, n*max(min(share, maxSlab/n), 1))
	}
	kept := a.slab[:n:n]
	a.slab = a.slab[copy(kept, header):]
	return kept
}

// Growth returns by how many bytes the annotation lengthens a message, at most.
func (a *Annotation) Growth() int {
	const fixed = len("NATS/1.0\r\n\r\n"+HeaderEdge+HeaderStream+HeaderSequence+HeaderTime) + 4*len(": \r\n") +
		len("18446744073709551615") + len("2006-01-02T15:04:05.999999999Z")
	n := len(a.Prefix) + len(".")
	if a.Edge != "" {
		n += fixed + len(a.Edge) + len(a.Stream)
	}
	return n
}
