package ingest

import (
	"bytes"
	"cmp"
	"slices"
	"strconv"
	"time"
	"unicode"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
	protocol "petiole/internal/protocol/wire"
	"petiole/internal/subject"
	"petiole/sync/frame"
)

// A site's messages keep the origin headers that it has added for its own edges. The stream's leader agrees to that
// when the export opens. The edge's node decides which headers are valid, so that these rules may change without
// changing how records replay.

// errNestsNow ends a site's export that began while the cluster had older nodes.
var errNestsNow = &frame.Error{Code: frame.CodeMoved, Text: "all nodes of the hub know sites now; the export goes on"}

// mayNest reports whether the export asks for nested origins, and all replicas can apply them.
func (t *target) mayNest() bool {
	c := t.targets.o.Cluster
	return t.req.Nested && (c == nil || c.RequireNested() == nil)
}

// siteOf returns the name below which an export's origins nest, or "".
func siteOf(r *request, w writer) string {
	if pos, _ := w.Position(); !pos.Nested {
		return ""
	}
	return cmp.Or(headerValue(r.Name), r.Edge)
}

// splitHeader is a header block around the lines of a valid origin. Without one, before is the whole block.
type splitHeader struct{ before, origin, after []byte }

// split finds the origin that a message keeps. The chunks of an object keep none, because the stream recognizes
// their repeats by the export's own sequences.
func (x *export) split(m *command.IngestMsg) splitHeader {
	if x.site == "" || subject.Matches("$O.*.C.>", m.Subject) {
		return splitHeader{before: m.Header}
	}
	return splitOrigin(m.Header)
}

func (x *export) keepsOrigin(m command.IngestMsg) bool { return x.split(&m).origin != nil }

// originLines describes the lines that [command.Annotation.Apply] writes, in their order.
var originLines = [...]struct {
	start string
	valid func(value []byte) bool
}{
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
	after := header[start:]
	for _, want := range originLines {
		line, rest, ended := bytes.Cut(after, []byte("\r\n"))
		if value, ok := bytes.CutPrefix(line, []byte(want.start)); !ok || !ended || !want.valid(value) {
			return none
		}
		after = rest
	}
	start -= swapLineLen(header[:start]) // it belongs to the origin
	return splitHeader{header[:start], header[start : len(header)-len(after)], after}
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

func (h splitHeader) hasReserved() bool { return reserved.In(h.before) || reserved.In(h.after) }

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
