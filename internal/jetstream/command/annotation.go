package command

import (
	"strings"

	"petiole/internal/nats/wire"
	"petiole/storage/stamp"
)

// Headers that record which edge and stream a message came from. The hub adds them if the export
// asks for them.
const (
	HeaderEdge     = stamp.HeaderEdge
	HeaderStream   = stamp.HeaderStream
	HeaderSequence = stamp.HeaderSequence
	HeaderTime     = stamp.HeaderTime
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

// Apply returns one annotated message. If it adds headers, it allocates a new header block.
func (k *Annotation) Apply(m *IngestMsg) IngestMsg {
	a := Annotator{Annotation: k}
	return a.Apply(m, 1)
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
