package traffic

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"hash"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/sync/transport"
)

// The reply subject X of a request appears as _PR_.ID.TAG.X at the other end. The requesting end
// computes TAG, and checks it when the answer returns. So an answer needs no publish permission,
// and neither end has to remember requests. TAG is the request's priority as a digit, followed by
// 64 bits of an HMAC.

const (
	TagLength = broker.LinkTagLen
	tagBytes  = (TagLength - 1) * 6 / 8 // the bytes of the HMAC that fit after the digit, in base64
)

// ReplyID returns the ID in the reply subject _PR_.ID.TAG.X of a request that came from the edge
// with that device key.
func ReplyID(device string) string { return device[1:min(len(device), 1+broker.LinkEdgeIDLen)] }

// KeyPrefix returns how the device keys with a [ReplyID] begin. All are public keys of nkeys users.
func KeyPrefix(id string) string { return "U" + id }

// ReplyPrefix returns "_PR_.ID.".
func ReplyPrefix(id string) string { return broker.LinkReplyPrefix + id + "." }

// DeriveKey returns the HMAC key that authenticates reply subjects for one edge and account.
func DeriveKey(secret []byte, edge, account string) []byte {
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte("petiole reply tags\x00" + edge + "\x00" + account))
	return mac.Sum(nil)
}

// Tagger makes and checks the HMAC tags that authenticate the reply subjects of one link. It is not
// safe for concurrent use.
type Tagger struct {
	key []byte
	mac hash.Hash // created on first use
	sum [sha256.Size]byte
}

// Append appends the tag that authenticates the reply subject x.
func (t *Tagger) Append(dst []byte, u transport.Urgency, x []byte) []byte {
	if t.mac == nil {
		t.mac = hmac.New(sha256.New, t.key)
	}
	t.mac.Reset()
	dst = append(dst, '0'+byte(u))
	t.mac.Write(dst[len(dst)-1:])
	t.mac.Write(x)
	return base64.RawURLEncoding.AppendEncode(dst, t.mac.Sum(t.sum[:0])[:tagBytes])
}

// Check reports whether tag was made by this end for the reply subject x.
func (t *Tagger) Check(tag, x []byte) bool {
	return len(tag) == TagLength && hmac.Equal(tag, t.Append(make([]byte, 0, TagLength), transport.Urgency(tag[0]-'0'), x))
}

// SplitTag splits "TAG.X" into the authentication tag and the original reply subject X.
func SplitTag(s []byte) (tag, x []byte, ok bool) {
	tag, x, _ = bytes.Cut(s, []byte("."))
	return tag, x, len(tag) == TagLength && len(x) > 0
}

// AnswerUrgency returns the send priority for a reply, which is encoded in the tag of the reply
// subject.
func AnswerUrgency(tag []byte) transport.Urgency {
	if u := transport.Urgency(tag[0] - '0'); u == transport.UrgencyLiveHigh || u == transport.UrgencyBulk {
		return u
	}
	return transport.UrgencyLive
}

// UrgencyDirectGet marks the tag of a direct get for one message. It is no lane: all versions send the
// answer with [transport.UrgencyLive].
const UrgencyDirectGet transport.Urgency = 9

// WantsStored reports whether the requester has asked for stored messages, which keep their headers.
func WantsStored(tag []byte) bool {
	u := transport.Urgency(tag[0] - '0')
	return u == transport.UrgencyBulk || u == UrgencyDirectGet
}

// HasPrefix is [bytes.HasPrefix] for a prefix that is a string.
func HasPrefix(s []byte, prefix string) bool {
	return len(s) >= len(prefix) && string(s[:len(prefix)]) == prefix
}

// Answerable reports whether it is safe to let the peer publish to the reply subject; see
// [broker.Account.Answerable]. leaf is nil until the link has opened.
func Answerable(leaf *broker.Leaf, reply []byte) bool {
	if leaf != nil {
		return leaf.Account().Answerable(reply)
	}
	return guard.ClassifyReply(reply).Answerable()
}

// NewTagger returns a tagger for a key from [DeriveKey].
func NewTagger(key []byte) *Tagger { return &Tagger{key: key} }

// Tagged returns TAG.X for the subject x.
func (t *Tagger) Tagged(u transport.Urgency, x string) string {
	return string(t.Append(nil, u, []byte(x))) + "." + x
}
