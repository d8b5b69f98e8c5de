package api

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"time"
)

// Headers that a mirror or a source exchanges with the stream that it copies, its origin.
const (
	// HeaderStreamIdentity identifies the stream being copied. A request to create a consumer
	// carries the identity that the mirror or source expects, and the response carries the actual
	// one.
	HeaderStreamIdentity = "Nats-Stream-Identity"
	// HeaderLastConsumer and HeaderLastStream carry a consumer sequence and a stream sequence. In a
	// heartbeat, they say how far the consumer has delivered. In a flow control response, they say
	// how far the mirror or source has got.
	HeaderLastConsumer = "Nats-Last-Consumer"
	HeaderLastStream   = "Nats-Last-Stream"
	// HeaderNewestCopied is in a request to create or reset a consumer. It carries the sequence and
	// the timestamp of the last message that was copied, or zeros. If the origin's history contradicts it,
	// the response has HeaderSharedThrough, with the last sequence that is not newer than that
	// message. nats-server knows neither header.
	HeaderNewestCopied  = "Petiole-Newest-Copied"
	HeaderSharedThrough = "Petiole-Shared-Through"
	// HeaderRestores is in the response to HeaderNewestCopied. If the origin has that message, it begins
	// with the first sequence that has the same timestamp, and otherwise with 0. It then lists the time
	// and the last sequence of each restore in the origin's history.
	HeaderRestores = "Petiole-Restores"
	// HeaderEpochs is in the same request and response. It lists the origin's last epochs: in the request,
	// those of the previous response.
	HeaderEpochs = "Petiole-Epochs"
	// HeaderIngests is in the same response if edges export to the origin.
	HeaderIngests = "Petiole-Ingests"
	// HeaderPaused is in the heartbeats that a paused consumer sends to a mirror or a source.
	HeaderPaused = "Petiole-Paused"
	// HeaderRemoved is in the heartbeats and flow control requests of such a consumer. It counts the messages that
	// the origin has removed before their delivery, since the previous such header.
	HeaderRemoved = "Petiole-Removed"
	// HeaderGaps is in the response to HeaderNewestCopied, and has the origin's [Gaps].
	HeaderGaps = "Petiole-Gaps"
	// HeaderExtent is in the same response, and has the two numbers of the origin's [Extent].
	HeaderExtent = "Petiole-Extent"
)

// Gaps says why a stream lacks sequences by design. It is empty if the stream has no such reason.
type Gaps string

// The reasons for gaps.
const (
	GapsSkipped  Gaps = "skipped"  // a mirror never had them
	GapsCopied   Gaps = "copied"   // a mirror without a filter has those of its origin, if any
	GapsReplaced Gaps = "replaced" // newer messages replace older ones, they have lifetimes of their own, or workers take them
)

// Gaps tells mirrors and sources how to count the sequences that the stream lacks.
func (c *StreamConfig) Gaps() Gaps {
	switch {
	case c.Mirror != nil && len(c.Mirror.Filters()) == 0:
		return GapsCopied
	case c.Mirror != nil:
		return GapsSkipped
	case c.MaxMsgsPer > 0, c.AllowRollup, c.AllowMsgTTL, c.Retention == WorkQueuePolicy:
		return GapsReplaced
	}
	return ""
}

// Extent describes an origin at the moment when a mirror or a source connects. It is zero for other servers.
type Extent struct {
	Next uint64 `json:"next,omitempty"` // the sequence of the next message
	// Overflow is the first sequence, if the stream's limits have removed the messages below it. It is 0 if
	// there may be another cause.
	Overflow uint64 `json:"overflow,omitempty"`
}

// StreamSource names a stream to copy from, the origin of a mirror or a source.
type StreamSource struct {
	Name              string             `json:"name"`
	OptStartSeq       uint64             `json:"opt_start_seq,omitempty"`
	OptStartTime      *time.Time         `json:"opt_start_time,omitempty"`
	FilterSubject     string             `json:"filter_subject,omitempty"`
	SubjectTransforms []SubjectTransform `json:"subject_transforms,omitempty"`
	External          *ExternalStream    `json:"external,omitempty"`
	Consumer          *SourceConsumer    `json:"consumer,omitempty"`
}

// ExternalStream says how the API of another account or domain is reached.
type ExternalStream struct {
	APIPrefix     string `json:"api"`
	DeliverPrefix string `json:"deliver"`
}

// SourceConsumer names an existing durable consumer through which a mirror or a source reads its
// origin stream.
type SourceConsumer struct {
	Name           string `json:"name,omitempty"`
	DeliverSubject string `json:"deliver_subject,omitempty"`
}

// StreamSourceInfo describes the progress of a mirror or a source.
type StreamSourceInfo struct {
	Name     string          `json:"name"`
	External *ExternalStream `json:"external,omitempty"`
	Lag      uint64          `json:"lag"`
	Seq      uint64          `json:"seq,omitempty"`
	// Active is the time since the origin stream last sent anything, or -1 if it never has.
	Active            time.Duration      `json:"active"`
	Error             *Error             `json:"error,omitempty"`
	FilterSubject     string             `json:"filter_subject,omitempty"`
	SubjectTransforms []SubjectTransform `json:"subject_transforms,omitempty"`
}

// StreamAlternate names a stream or one of its mirrors.
type StreamAlternate struct {
	Name    string `json:"name"`
	Domain  string `json:"domain,omitempty"`
	Cluster string `json:"cluster"`
}

// Origins returns the stream's mirror or its sources. The caller must not modify the result.
func (c *StreamConfig) Origins() []*StreamSource {
	if c.Mirror != nil {
		return []*StreamSource{c.Mirror}
	}
	return c.Sources
}

// IsCopy reports whether the stream has a mirror or sources.
func (c *StreamConfig) IsCopy() bool { return c.Mirror != nil || len(c.Sources) > 0 }

// Filters returns the subjects to copy from the origin stream, or nil for all.
func (s *StreamSource) Filters() []string {
	if s.FilterSubject != "" {
		return []string{s.FilterSubject}
	}
	var list []string
	for _, t := range s.SubjectTransforms {
		if t.Source == "" || t.Source == ">" {
			return nil
		}
		list = append(list, t.Source)
	}
	return list
}

// Identity returns the three values that distinguish this source from a stream's other sources: the
// name of the stream that it copies, its filters, and the destinations of its transforms. They have
// the form used in the header Nats-Stream-Source.
func (s *StreamSource) Identity() (name, filters, destinations string) {
	name = s.Name
	if s.External != nil {
		name += ":" + ShortHash(s.External.APIPrefix)
	}
	if s.Consumer != nil {
		name += ":C=" + ShortHash(s.Consumer.Name)
	}
	if len(s.SubjectTransforms) == 0 {
		return name, cmp.Or(s.FilterSubject, ">"), ">"
	}
	var from, to []string
	for _, t := range s.SubjectTransforms {
		from, to = append(from, cmp.Or(t.Source, ">")), append(to, cmp.Or(t.Destination, ">"))
	}
	return name, strings.Join(from, "\f"), strings.Join(to, "\f")
}

// Key returns a hash of the source's Identity. A stream saves under this key how far it has copied
// the source, so the same configuration must yield the same key in every version.
func (s *StreamSource) Key() string {
	name, filters, destinations := s.Identity()
	sum := sha256.Sum256([]byte(name + " " + filters + " " + destinations))
	return hex.EncodeToString(sum[:16])
}

// ShortHash returns the eight characters by which the NATS protocols abbreviate a name.
func ShortHash(name string) string {
	const alphabet = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	sum, short := sha256.Sum256([]byte(name)), make([]byte, 8)
	for i := range short {
		short[i] = alphabet[int(sum[i])%len(alphabet)]
	}
	return string(short)
}
