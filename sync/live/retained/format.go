package retained

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"strconv"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
	"petiole/sync/live/traffic"
)

// The kinds of requests. Each begins with its kind and the entry's channel.
const (
	kindDigest  = 1 // from the edge: the version of its interest, its last mark if the ends have marks, and 8 bytes for each bucket. It has no answer
	kindOffer   = 2 // the entry's live messages so far; for each topic its subject, mode, hash, and version (down) or place (up)
	kindValues  = 3 // for some topics of the last offer their index, version, header and data
	kindScanned = 4 // from the hub: the buckets whose topics it has all offered. It has no answer
	kindCompare = 5 // from the edge: 8 bytes for each bucket of the values that it sends
	kindMark    = 6 // from the hub: an epoch, a place and a time. It has no answer
	kindFork    = 7 // from a restored hub: the last place that its history shares with the edge's mark. It has no answer
)

// digestAgain is a bucket of kindScanned that asks for another digest, or for another comparison of an
// entry that goes up.
const digestAgain = maxBuckets

// The modes of an offer.
const (
	modeAgain  = 0 // the value may have crossed before, so it gives way to a later change at the receiver
	modeNew    = 1
	modeMissed = 2 // subscribers and streams have missed the value, so they get it even if it equals the last one
	modeStore  = 3 // the receiver could not store the value; subscribers get it again only when that succeeds
	// modeExpiring is modeNew for a value with a Message Expiry, which its hash leaves out.
	modeExpiring = 4
	// modeRenew is never sent. The receiver has the value, and stores it again for its expiry.
	modeRenew = 5
)

// An answer has one of these bytes for each item of the request. A hub appends the place of each topic.
const (
	answerDone  = 'd' // the receiver has the value, or will never take it
	answerWant  = 'w'
	answerLater = 'l' // the sender must offer the topic again
	answerFull  = 'f' // likewise, with modeStore
)

// Topic is the topic of the answers.
const Topic = "retained"

// Limits of requests.
const (
	maxOffer   = 256
	maxBuckets = 4096
	valuesSize = 256 << 10 // a request with values ends after this many bytes
)

// cleared is the hash and the version of a topic without a retained message.
const cleared = 0

// hashOf identifies a value at both ends. It leaves out the expiry, which shrinks on the way, the marks of its
// origin, and the headers that are not stored.
func hashOf(m *mqttsession.Message) uint64 {
	if len(m.Data) == 0 {
		return cleared
	}
	h := sha256.New()
	h.Write(wire.WithoutHeaders(nil, traffic.WithoutHubProperties(m.Header), func(key []byte) bool {
		switch string(key) {
		case mqttheader.Expiry, mqttheader.FromHub, mqttheader.Untrusted:
			return true
		}
		return bytes.HasPrefix(key, []byte("Nats-"))
	}))
	h.Write(m.Data)
	return binary.BigEndian.Uint64(h.Sum(nil)) | 1
}

func expires(m *mqttsession.Message) bool {
	_, ok := wire.HeaderValue(m.Header, mqttheader.Expiry)
	return ok
}

// versionOf identifies one publication of a value at its sender.
func versionOf(m *mqttsession.RetainedMessage) uint64 { return hashOf(&m.Message) + m.Place<<1 }

// placeIn undoes versionOf.
func placeIn(version, hash uint64) uint64 { return (version - hash) >> 1 }

// remainingHeader returns the header of m with what is left of its expiry.
func remainingHeader(m *mqttsession.RetainedMessage) []byte {
	value, _ := wire.HeaderValue(m.Header, mqttheader.Expiry)
	seconds, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil {
		return m.Header
	}
	return wire.ReplaceHeader(nil, m.Header, mqttheader.Expiry, strconv.FormatInt(max(seconds-int64(m.Waited/time.Second), 1), 10))
}

// bucketOf returns the bucket of a topic among n, and the topic's share of that bucket's digest.
func bucketOf(subject string, version uint64, n int) (bucket int, share uint64) {
	sum := sha256.Sum256([]byte(subject))
	mixed := sha256.Sum256(binary.BigEndian.AppendUint64(sum[:], version))
	return int(binary.BigEndian.Uint32(sum[:]) % uint32(n)), binary.BigEndian.Uint64(mixed[:])
}

// bucketsFor returns the number of buckets for a digest of n topics.
func bucketsFor(n int) int { return min(n/8+1, maxBuckets) }

// digestOf returns the digest of some topics and their versions, in n buckets.
func digestOf(topics map[string]uint64, n int) []byte {
	digest := make([]byte, 8*n)
	for subject, version := range topics {
		bucket, share := bucketOf(subject, version, n)
		at := digest[8*bucket:]
		binary.BigEndian.PutUint64(at, binary.BigEndian.Uint64(at)+share)
	}
	return digest
}

func appendField[T string | []byte](dst []byte, field T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(field))), field...)
}

// withWayBack returns the header with which the copy of a retained message crosses. A request gets its tagged reply
// subject, as a live one has it in its frame.
func withWayBack(hdr []byte, reply string) []byte {
	if reply == "" {
		return hdr
	}
	return wire.WithHeader(nil, hdr, mqttsession.HeaderReply, reply)
}

// cutWayBack undoes withWayBack.
func cutWayBack(hdr []byte) (rest, reply []byte) {
	reply, ok := wire.HeaderValue(hdr, mqttsession.HeaderReply)
	if !ok {
		return hdr, nil
	}
	return wire.WithoutHeader(nil, hdr, mqttsession.HeaderReply), reply
}
