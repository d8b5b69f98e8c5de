package command

import (
	"bytes"
	"strconv"
	"strings"
	"time"

	"petiole/internal/protocol/wire"
)

// Headers that record which edge and stream a message came from. The hub adds them if the export
// asks for them.
const (
	HeaderEdge     = "Petiole-Edge"     // name of the edge
	HeaderStream   = "Petiole-Stream"   // name of the edge's stream
	HeaderSequence = "Petiole-Sequence" // sequence in the edge's stream
	HeaderTime     = "Petiole-Time"     // when the edge stored the message, RFC 3339
)

// HeaderSite names the site through which a message has come from an edge. [HeaderEdge] then has both names, but
// cannot be split, because any name may contain the separator.
const HeaderSite = "Petiole-Site"

// Exporter returns the name of the edge or site that has exported a message to this hub.
func Exporter(header []byte) (name []byte, ok bool) {
	if name, ok = wire.HeaderValue(header, HeaderEdge); !ok {
		return nil, false
	}
	if site, nested := wire.HeaderValue(header, HeaderSite); nested {
		return site, true
	}
	return name, true
}

// Headers that say whether a message with [HeaderSequence] is still the exported one.
const (
	// HeaderCopied follows origin headers that a client has published. It may have put them on many messages.
	HeaderCopied = "Petiole-Copied"
	// HeaderRepublished has the subject on which a stream has republished the message.
	HeaderRepublished = "Petiole-Republished"
)

// Annotation is the subject prefix and the headers (see [HeaderEdge]) that a hub adds to an
// export's messages. Edge and hub compare their histories by a hash of the original messages. So
// changing the annotation does not make the edge resend anything.
type Annotation struct {
	Prefix string // prepended to each subject with a dot; empty: none
	Edge   string // name of the edge; empty: no headers
	Stream string // name of the edge's stream
	// Site is the edge's name if origins nest. A message with origin headers then keeps them, below that name.
	// The proposer must have removed the invalid ones.
	Site string
}

// Apply returns the annotated message. If it adds headers, it allocates a new header block.
func (k *Annotation) Apply(m *IngestMsg) IngestMsg {
	out := *m
	out.Subject = k.subject(m.Subject)
	if k.Site != "" {
		if below, ok := wire.HeaderValue(m.Header, HeaderEdge); ok {
			out.Header = k.nest(m.Header, below)
			return out
		}
	}
	if k.Edge == "" {
		return out
	}
	// The store keeps the block, so build it on the stack and allocate its exact size.
	var own, block [384]byte
	header := wire.WithoutHeaders(own[:0], m.Header, IsOriginHeader) // a publisher must not forge these
	var seq, at [len(time.RFC3339Nano)]byte
	out.Header = bytes.Clone(wire.WithHeader(block[:0], header,
		HeaderEdge, k.Edge, HeaderStream, k.Stream, HeaderSequence, string(strconv.AppendUint(seq[:0], m.Seq, 10)),
		HeaderTime, string(time.Unix(0, m.Time).UTC().AppendFormat(at[:0], time.RFC3339Nano))))
	return out
}

// nest leaves the origin headers in their place. Sinks tell by it which other headers the edge has sent.
func (k *Annotation) nest(header, below []byte) []byte {
	var renamed, block [384]byte
	header = wire.ReplaceHeader(renamed[:0], header, HeaderEdge, k.Site+" / "+string(below))
	return bytes.Clone(wire.WithHeader(block[:0], header, HeaderSite, k.Site))
}

// OwnSize returns the size of a message's header and data, without what a site has added.
func (k *Annotation) OwnSize(m *IngestMsg) int {
	if k.Site == "" {
		return len(m.Header) + len(m.Data)
	}
	var own [384]byte
	return len(wire.WithoutHeaders(own[:0], m.Header, IsOriginHeader)) + len(m.Data)
}

// IsOriginHeader reports whether key names one of the four headers that record an origin.
func IsOriginHeader(key []byte) bool {
	switch string(key) {
	case HeaderEdge, HeaderStream, HeaderSequence, HeaderTime:
		return true
	}
	return false
}

// subject adds the prefix to a subject. In a key-value bucket, the prefix becomes part of the key.
// Object store subjects are unchanged, because the hub has already renamed the objects before it
// wrote them to the log.
func (k *Annotation) subject(subj string) string {
	switch rest, kv := strings.CutPrefix(subj, "$KV."); {
	case k.Prefix == "", strings.HasPrefix(subj, "$O."):
		return subj
	case kv:
		if bucket, key, ok := strings.Cut(rest, "."); ok {
			return "$KV." + bucket + "." + k.Prefix + "." + key
		}
	}
	return k.Prefix + "." + subj
}

// HeaderScheduleCreator names the invited edge that has set a schedule at a hub. Like the other headers
// of a schedule, it is not passed on to the firings.
const HeaderScheduleCreator = "Nats-Schedule-Creator"
