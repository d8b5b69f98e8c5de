package command

import (
	"bytes"

	"petiole/internal/nats/wire"
	"petiole/storage"
	"petiole/storage/stamp"
)

// Annotator annotates the messages of one batch. It formats what they have in common only once.
type Annotator struct {
	*Annotation

	sent, stored string // the previous message's subject, without and with the prefix
	clock        stamp.Clock
	stamper      *stamp.Stamper // nil until Stamp needs it
	own          []byte         // Stamp's buffer
	slab         []byte         // unused memory for header blocks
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
	out := *m
	out.Subject = a.prefixed(m.Subject)
	var block [384]byte
	if header := a.appendHeader(block[:0], m); len(header) > 0 {
		out.Header = a.keep(header, share)
	}
	return out
}

// Stamp is like Apply for an annotation with an edge and without a site. It sets the subject of dst, whose time
// is final, and gives it a stamp in place of the text. It reports false if the message needs Apply.
func (a *Annotator) Stamp(dst *storage.Message, m *IngestMsg, share int) bool {
	var lines []byte
	if len(m.Header) > 0 {
		a.own = wire.WithoutHeaders(a.own[:0], m.Header, IsOriginHeader)
		var plain bool
		if lines, plain = bytes.CutPrefix(reopen(a.own), []byte(stamp.FirstLine)); !plain && len(a.own) > 0 {
			return false
		}
	}
	if a.stamper == nil {
		a.stamper = stamp.NewStamper(a.Edge, a.Stream)
	}
	dst.Subject = a.prefixed(m.Subject)
	a.stamper.Stamp(dst, lines, m.Seq, m.Time, share)
	return true
}

// prefixed returns the subject with the prefix.
func (a *Annotator) prefixed(subject string) string {
	if subject != a.sent || a.stored == "" {
		a.sent, a.stored = subject, a.subject(subject)
	}
	return a.stored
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
	return stamp.AppendOrigin(reopen(dst), &a.clock, a.Edge, a.Stream, m.Seq, m.Time)
}

// reopen removes the empty line that ends a header block.
func reopen(header []byte) []byte { return bytes.TrimSuffix(header, []byte("\r\n")) }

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
	n := len(a.Prefix) + len(".")
	if a.Edge != "" {
		n += stamp.MaxGrowth + len(a.Edge) + len(a.Stream)
	}
	return n
}
