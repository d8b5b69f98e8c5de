package msgstore

import (
	"encoding/binary"
	"errors"
	"hash/crc32"

	"petiole/storage"
)

// The file is a bbolt database with the buckets below. Every value begins with a version byte and a
// CRC32C. The checksum covers the store's identity, the bucket, the key and the content, so it
// detects both damaged and misplaced values. Except in chunks it also covers the version, so an
// intact value of an unknown version was written by a newer program. The identity's version stands
// for the whole file, and must be the highest in it (see forms.go):
//
//	            0         1           5
//	            ┌─────────┬───────────┬──────────────┐
//	            │ version │ crc32c LE │ content      │
//	            └─────────┴───────────┴──────────────┘
//
//	bucket  key                    content
//	store   "identity"             uid [16], cipher u8, key id u32 LE   (once)
//	        "file"                 random u64, identifies this file of the store
//	        "state"                numbers, see encodeState
//	        "kvtotal"              uvarint, in strict stores: see complete.go
//	        "sparse"               uvarint deltas: bases of the chunks that may be
//	                               mostly deleted, if any; see sparse.go
//	        "unswept"              likewise the two ends of a range of such chunks
//	        "staged"               three uvarints: numbers of the stagings begun, done
//	                               and cleaned up, see subjects.go
//	msgs    base u64 BE            several messages: a chunk, see chunk.go; after a
//	                               large message three empty chunks, see tail.go
//	subj    subject                uvarint number of the staging (0: none), id, msgs,
//	                               bytes, first, last-first; if staged, the same five
//	                               fields again with their previous values
//	post    id u64 BE, base u64 BE uvarint deltas of the sequences, the first one
//	                               relative to base
//	gone    page u64 BE            32 × u64 LE, a bit per sequence without message
//	kv      key                    uvarint LSN, value
//
// uid is random, is created with the store, and never changes. cipher selects the encryption of the
// contents. The only one defined is 0, no encryption, with key id 0. The identity's own checksum
// uses an all-zero identity.
//
// The state decides which messages exist, whatever msgs holds. A message does not exist if it lies
// below the first or above the last sequence, has its bit set in gone, or lies in one of the
// state's spans.
//
// subj (subject summaries), post (postings: each subject's sequences) and gone (deletion bitmaps)
// are indexes. They allow opening and lookups without reading messages, and are rebuilt from msgs
// if damaged. post may hold deleted sequences.
//
// The LSN stored with a keyed value is that of the checkpoint that wrote it. A repair uses it to
// pick the newer of two copies.
//
// A second file holds the store's high-water mark; see highwater.go.
const (
	version = 2
	// newestVersion is the identity's version in a file with all short forms; see forms.
	newestVersion = 5
	// firstVersion is the format version whose checksums use the sealer's seed unchanged. Any
	// other version alters the seed; see sealer.sum.
	firstVersion = 2
	overhead     = 5
	// identitySize is the length of the content under "identity".
	identitySize = 16 + 1 + 4
	// cipherNone is the cipher of contents that are not encrypted.
	cipherNone = 0
)

var (
	bucketStore = []byte("store")
	bucketMsgs  = []byte("msgs")
	bucketSubj  = []byte("subj")
	bucketPost  = []byte("post")
	bucketGone  = []byte("gone")
	bucketKV    = []byte("kv")
	keyIdentity = []byte("identity")
	keyFile     = []byte("file")
	keyState    = []byte("state")
	keyUnswept  = []byte("unswept")
	keySparse   = []byte("sparse")
	keyTotal    = []byte("kvtotal")
	keyStaged   = []byte("staged")
)

var buckets = [][]byte{bucketStore, bucketMsgs, bucketSubj, bucketPost, bucketGone, bucketKV}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// sealer computes and verifies the checksums of the values in one bbolt bucket. The uint32 is the
// seed of those checksums, derived from the store's identity and the bucket's name.
type sealer uint32

func newSealer(uid [16]byte, bucket []byte) sealer {
	return sealer(crc32.Update(crc32.Update(0, castagnoli, uid[:]), castagnoli, bucket))
}

// finish writes the version and checksum at the start of v, whose content is already in place.
func (s sealer) finish(key, v []byte) []byte {
	return s.finishAs(version, key, v)
}

func (s sealer) finishAs(version byte, key, v []byte) []byte {
	v[0] = version
	binary.LittleEndian.PutUint32(v[1:], s.sum(version, key, v[overhead:]))
	return v
}

// sum returns a value's checksum. It covers the version, which distinguishes a flipped bit in the
// version from a value written by another version of the program.
func (s sealer) sum(version byte, key, content []byte) uint32 {
	return crc32.Update(crc32.Update(uint32(s)^uint32(version^firstVersion), castagnoli, key), castagnoli, content)
}

var (
	errVersion  = errors.New("its layout is of an unknown version")
	errChecksum = errors.New("it fails its checksum")
	errLayout   = errors.New("its content is malformed")
)

// open verifies v and returns its content.
func (s sealer) open(key, v []byte) ([]byte, error) {
	if len(v) < overhead {
		return nil, errLayout
	}
	if binary.LittleEndian.Uint32(v[1:]) != s.sum(v[0], key, v[overhead:]) {
		return nil, errChecksum
	}
	if v[0] != version {
		return nil, errVersion
	}
	return v[overhead:], nil
}

// openKV verifies one of the state machine's key-value entries. It returns the value, and the LSN
// of the checkpoint that wrote it.
func (ds *diskStore) openKV(key, v []byte) ([]byte, storage.LSN, error) {
	c, err := ds.kv.open(key, v)
	if err != nil {
		return nil, 0, err
	}
	lsn, c, ok := uvarint(c)
	if !ok {
		return nil, 0, errLayout
	}
	return c, storage.LSN(lsn), nil
}

func seqKey(seq uint64) []byte { return binary.BigEndian.AppendUint64(nil, seq) }

func postKey(id, base uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(make([]byte, 0, 16), id), base)
}

func uvarint(b []byte) (uint64, []byte, bool) {
	v, n := binary.Uvarint(b)
	if n <= 0 {
		return 0, b, false
	}
	return v, b[n:], true
}

// appendPosts encodes an entry of the subject index: seqs as deltas, the first one relative to
// base.
func appendPosts(v []byte, base uint64, seqs []uint64) []byte {
	for _, q := range seqs {
		v = binary.AppendUvarint(v, q-base)
		base = q
	}
	return v
}

// decodePosts decodes an entry of the subject index, and appends its sequences to dst.
func decodePosts(c []byte, base uint64, dst []uint64) ([]uint64, error) {
	for len(c) > 0 {
		d, rest, ok := uvarint(c)
		if !ok {
			return dst, errLayout
		}
		base += d
		dst, c = append(dst, base), rest
	}
	return dst, nil
}

// appendNumbers appends ns as uvarints.
func appendNumbers(v []byte, ns ...uint64) []byte {
	for _, n := range ns {
		v = binary.AppendUvarint(v, n)
	}
	return v
}

func decodeNumbers(c []byte, ns ...*uint64) ([]byte, error) {
	for _, n := range ns {
		v, rest, ok := uvarint(c)
		if !ok {
			return c, errLayout
		}
		*n, c = v, rest
	}
	return c, nil
}
