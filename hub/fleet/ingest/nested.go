package ingest

import (
	"bytes"
	"cmp"
	"slices"
	"strconv"
	"time"
	"unicode"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
	protocol "petiole/internal/nats/wire"
	"petiole/sync/frame"
)

// A site's messages keep the origin headers that it has added for its own edges. The stream's leader agrees to that
// when the export opens. The edge's node decides which headers are valid, so that these rules may change without
// changing how records replay.

// siteOf returns the name below which an export's origins nest, or "".
func siteOf(r *request, w writer) string {
	if pos, _ := w.Position(); !pos.Nested {
		return ""
	}
	return cmp.Or(headerValue(r.Name), r.Edge)
}

// splitHeader is a header block around the lines of a valid origin. Without one, before is the whole block.
type splitHeader struct{ before, origin, after []byte }

// nests reports whether a message may keep its origin. The chunks of an object keep none, because the stream recognizes
// their repeats by the export's own sequences.
func (x *export) nests(m *command.IngestMsg) bool {
	return x.site != "" && !subject.Matches("$O.*.C.>", m.Subject)
}

// split finds the origin that a message keeps.
func (x *export) split(m *command.IngestMsg) splitHeader {
	if !x.nests(m) {
		return splitHeader{before: m.Header}
	}
	return splitOrigin(m.Header)
}

func (x *export) keepsOrigin(m command.IngestMsg) bool { return x.split(&m).origin != nil }

// hasReserved reports whether a message has reserved headers, beside an origin that it keeps.
func (x *export) hasReserved(m *command.IngestMsg) bool {
	if !mayBeReserved(m.Header) || x.nests(m) && x.passed.matches(m.Header) {
		return false
	}
	h := x.split(m)
	if reserved.In(h.before) || reserved.In(h.after) {
		return true
	}
	if h.origin != nil {
		x.passed.set(h)
	}
	return false
}

// headerPattern is a valid header block without its origin's sequence and time. An edge's messages often differ
// in nothing else, and checking each in full takes a quarter of the hub's time.
type headerPattern struct{ head, tail []byte }

func (p *headerPattern) set(h splitHeader) {
	names := bytes.Index(h.origin, []byte("\n"+command.HeaderSequence+":")) + 1
	p.head, p.tail = append(append(p.head[:0], h.before...), h.origin[:names]...), append(p.tail[:0], h.after...)
}

func (p *headerPattern) matches(header []byte) bool {
	rest, ok := bytes.CutPrefix(header, p.head)
	if !ok || p.head == nil {
		return false
	}
	rest, ok = cutLines(rest, originLines[2:])
	return ok && bytes.Equal(rest, p.tail)
}

type originLine struct {
	start string
	valid func(value []byte) bool
}

// originLines describes the lines that [command.Annotation.Apply] writes, in their order.
var originLines = []originLine{
	{command.HeaderEdge + ": ", func(v []byte) bool { return len(bytes.TrimSpace(v)) > 0 && isName(v) }},
	{command.HeaderStream + ": ", isName},
	{command.HeaderSequence + ": ", func(v []byte) bool {
		_, err := strconv.ParseUint(string(v), 10, 64)
		return err == nil
	}},
	{command.HeaderTime + ": ", func(v []byte) bool { return new(time.Time).UnmarshalText(v) == nil }},
}

func isName(v []byte) bool {
	return len(v) <= frame.MaxName && !bytes.ContainsFunc(v, unicode.IsControl)
}

func splitOrigin(header []byte) splitHeader {
	none := splitHeader{before: header}
	start := bytes.Index(header, []byte("\n"+command.HeaderEdge+":")) + 1
	if start == 0 || !hasOwnOrigin(header) {
		return none
	}
	after, ok := cutLines(header[start:], originLines)
	if !ok {
		return none
	}
	start -= swapLineLen(header[:start]) // it belongs to the origin
	return splitHeader{header[:start], header[start : len(header)-len(after)], after}
}

// cutLines returns what follows the lines, or false unless b begins with them.
func cutLines(b []byte, lines []originLine) (after []byte, ok bool) {
	for _, want := range lines {
		line, rest, ended := bytes.Cut(b, []byte("\r\n"))
		if value, ok := bytes.CutPrefix(line, []byte(want.start)); !ok || !ended || !want.valid(value) {
			return nil, false
		}
		b = rest
	}
	return b, true
}

// hasOwnOrigin reports whether a message has one set of origin headers, and has not taken it from another message.
func hasOwnOrigin(header []byte) bool {
	n := 0
	for key := range protocol.Headers(header) {
		switch {
		case command.IsOriginHeader(key):
			n++
		case string(key) == command.HeaderCopied, string(key) == command.HeaderSite, string(key) == stream.HeaderScheduler && n > 0:
			return false
		}
	}
	return n == len(originLines)
}

// withoutReserved returns the block with no reserved lines but the origin's.
func (h splitHeader) withoutReserved() []byte {
	kept := append(slices.Clip(reserved.Strip(h.before)), h.origin...)
	for line := range bytes.Lines(h.after) {
		if !reserved.In(line) {
			kept = append(kept, line...)
		}
	}
	return kept
}
