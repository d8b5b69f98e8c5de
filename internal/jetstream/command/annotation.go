package command

import (
	"strconv"
	"strings"
	"time"

	"petiole/internal/wire"
)

// Headers that tell where a message came from, for exports that want them.
const (
	HeaderEdge     = "Petiole-Edge"     // name of the edge
	HeaderStream   = "Petiole-Stream"   // its stream
	HeaderSequence = "Petiole-Sequence" // sequence there
	HeaderTime     = "Petiole-Time"     // when it was stored there, RFC 3339
)

// Annotation is what a hub adds to the messages of an export. It is no part of what the edge sends, nor
// of the chain over that: another mark sends nothing again.
type Annotation struct {
	Prefix string // goes before each subject, with a dot; empty: none
	Edge   string // name of the edge; empty: no headers
	Stream string // its stream
}

// On returns the message as it is stored. Its header is a new one if the mark has headers.
func (k *Annotation) On(m *IngestMsg) IngestMsg {
	out := *m
	out.Subject = k.subject(m.Subject)
	if k.Edge == "" {
		return out
	}
	header := m.Header
	for _, key := range []string{HeaderEdge, HeaderStream, HeaderSequence, HeaderTime} {
		header = wire.WithoutHeader(nil, header, key) // nobody else says that
	}
	out.Header = wire.WithHeader(nil, header,
		HeaderEdge, k.Edge, HeaderStream, k.Stream, HeaderSequence, strconv.FormatUint(m.Seq, 10),
		HeaderTime, time.Unix(0, m.Time).UTC().Format(time.RFC3339Nano))
	return out
}

// subject returns a subject with the prefix. In a key-value bucket that is part of the key; the
// hub's ingest renames objects before they reach the log.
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
