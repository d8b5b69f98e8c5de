package exportdata

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"hash"

	"github.com/cespare/xxhash/v2"
)

// UID identifies one instance of a stream. It is drawn at random when the stream is created, so a
// recreated stream has a new UID.
type UID [16]byte

func (u UID) String() string { return hex.EncodeToString(u[:]) }

// Chain is a value of the hash chain over everything that an export has sent. Two exports with the
// same chain at the same sequence have sent the same messages.
type Chain [16]byte

func (c Chain) String() string { return hex.EncodeToString(c[:]) }

// Hash is the function of a chain. A chain only detects accidents, such as a restored disk, so it needs no
// cryptographic one. All batches of an incarnation have the same.
type Hash uint8

// Functions of a chain.
const (
	SHA256 Hash = iota // the first 16 bytes
	XXH64              // big-endian, followed by xxh64Suffix
)

// xxh64Suffix lets each stored value say how to compute it again.
const xxh64Suffix = "\x00xxh64\x00\x01"

// Hash returns the function that has produced c.
func (c Chain) Hash() Hash {
	if string(c[8:]) == xxh64Suffix {
		return XXH64
	}
	return SHA256
}

func (h Hash) sum(b []byte) (c Chain) {
	if h == SHA256 {
		sum := sha256.Sum256(b)
		return Chain(sum[:])
	}
	binary.BigEndian.PutUint64(c[:], xxhash.Sum64(b))
	copy(c[8:], xxh64Suffix)
	return c
}

func (h Hash) digest() hash.Hash {
	if h == SHA256 {
		return sha256.New()
	}
	return xxhash.New()
}

// ChainPoint is the chain at the end of a batch. Edge and hub compare their messages at these
// points.
type ChainPoint struct {
	Through uint64 // sequence of the last message or gap in the batch
	Chain   Chain
}

// Seed returns the initial value of the hash chain, before the first message sent under an
// incarnation number:
//
//	sha256("petiole chain v1" | uid | incarnation uint64 | base uint64)[:16]
func Seed(uid UID, incarnation, base uint64) Chain {
	b := make([]byte, 0, 64)
	b = append(b, "petiole chain v1"...)
	b = append(b, uid[:]...)
	b = binary.BigEndian.AppendUint64(b, incarnation)
	b = binary.BigEndian.AppendUint64(b, base)
	return SHA256.sum(b)
}

// Kinds of record in the chain.
const (
	recordGap = 0
	recordMsg = 1
)

// Chainer computes chain values. The zero value is ready to use. It is not safe for concurrent use.
type Chainer struct {
	Hash    Hash
	scratch []byte
	digests [XXH64 + 1]hash.Hash // for large messages
}

// small is the message size in bytes up to which copying all fields into one buffer is cheaper than
// writing them to the hash separately.
const small = 4 << 10

// Msg returns the chain after a message:
//
//	hash(prev | 1 | seq uint64 | len(subject) uint32 | subject |
//	     len(header) uint32 | header | len(data) uint32 | data)
//
// The time is left out: a hub may have to raise it to keep a stream monotonic.
func (c *Chainer) Msg(prev Chain, seq uint64, subject string, header, data []byte) Chain {
	b := append(c.scratch[:0], prev[:]...)
	b = append(b, recordMsg)
	b = binary.BigEndian.AppendUint64(b, seq)
	b = binary.BigEndian.AppendUint32(b, uint32(len(subject)))
	b = append(b, subject...)
	b = binary.BigEndian.AppendUint32(b, uint32(len(header)))
	if len(header)+len(data) <= small {
		b = binary.BigEndian.AppendUint32(append(b, header...), uint32(len(data)))
		b = append(b, data...)
		c.scratch = b
		return c.Hash.sum(b)
	}
	if c.digests[c.Hash] == nil {
		c.digests[c.Hash] = c.Hash.digest()
	}
	h := c.digests[c.Hash]
	h.Reset()
	h.Write(b)
	h.Write(header)
	h.Write(binary.BigEndian.AppendUint32(b[:0], uint32(len(data))))
	h.Write(data)
	c.scratch = append(h.Sum(b[:0]), xxh64Suffix...) // SHA-256 fills the chain without the suffix
	return Chain(c.scratch)
}

// Gap returns the chain after a gap:
//
//	hash(prev | 0 | first uint64 | last uint64 | reason uint8)
func (c *Chainer) Gap(prev Chain, g Gap) Chain {
	b := append(c.scratch[:0], prev[:]...)
	b = append(b, recordGap)
	b = binary.BigEndian.AppendUint64(b, g.First)
	b = binary.BigEndian.AppendUint64(b, g.Last)
	b = append(b, byte(g.Reason))
	c.scratch = b
	return c.Hash.sum(b)
}
