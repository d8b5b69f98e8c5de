package boltpages

import (
	"encoding/binary"
	"hash/fnv"
)

// This file is the only code that knows the offsets of bbolt's fields. Its decoders validate
// nothing, and they panic if the slice is shorter than the structure.

// Sizes of the fixed structures, in bytes.
const (
	HeaderSize   = 16
	ElementSize  = 16
	BucketSize   = 16 // size of a bucket's descriptor, excluding any leaf page stored inline after it
	PageIDSize   = 8
	MetaPageSize = HeaderSize + 64 // the part of a meta page that is used
)

// Values of Header.Flags.
const (
	FlagBranch   = 1
	FlagLeaf     = 2
	FlagMeta     = 4
	FlagFreelist = 16
)

const (
	// FlagBucket is the value of Element.Flags if the element's value is a bucket.
	FlagBucket = 1
	// NoFreelist is the value of Meta.Freelist in a file that does not store its free list.
	NoFreelist = 1<<64 - 1
	// LongFreelist is the Header.Count of a free list whose first entry holds the real count.
	LongFreelist = 0xFFFF
	// MaxDepth exceeds the depth of any intact tree.
	MaxDepth = 64
)

const (
	magic   = 0xED0CDAED
	version = 2
)

// Offsets within a meta page.
const (
	metaMagic     = HeaderSize
	metaVersion   = HeaderSize + 4
	metaPageSize  = HeaderSize + 8
	metaRoot      = HeaderSize + 16
	metaFreelist  = HeaderSize + 32
	metaHighWater = HeaderSize + 40
	metaTxid      = HeaderSize + 48
	metaChecksum  = HeaderSize + 56
)

var order = binary.NativeEndian

// Header is the start of a page.
type Header struct {
	ID       uint64 // the page's own number
	Flags    uint16
	Count    int    // number of elements, or of entries in a free list
	Overflow uint32 // number of following pages that belong to this one
}

// DecodeHeader decodes the header at the start of page.
func DecodeHeader(page []byte) Header {
	return Header{
		ID: order.Uint64(page), Flags: order.Uint16(page[8:]),
		Count: int(order.Uint16(page[10:])), Overflow: order.Uint32(page[12:]),
	}
}

// Element is an entry in the table that follows the header of a branch or leaf page.
type Element struct {
	// Key, Value and End are offsets from the start of the table: the key is table[Key:Value] and
	// the value is table[Value:End]. A branch has empty values.
	Key, Value, End int64
	Flags           uint32 // only in a leaf
	Child           uint64 // page number; only in a branch
}

// Element decodes element i of the table of h's page.
func (h Header) Element(table []byte, i int) Element {
	b, start := table[i*ElementSize:], int64(i)*ElementSize
	u32 := func(at int) int64 { return int64(order.Uint32(b[at:])) }
	if h.Flags == FlagBranch {
		key := start + u32(0)
		return Element{Key: key, Value: key + u32(4), End: key + u32(4), Child: order.Uint64(b[8:])}
	}
	key := start + u32(4)
	return Element{Key: key, Value: key + u32(8), End: key + u32(8) + u32(12), Flags: order.Uint32(b)}
}

// KeySize returns the length of the element's key.
func (e Element) KeySize() int64 { return e.Value - e.Key }

// TableSize returns the length of the page's table according to h.Count.
func (h Header) TableSize() int64 { return int64(h.Count) * ElementSize }

// CountMatches reports whether the first key starts where the table ends, as it does if h.Count
// is right. The table must have an element.
func (h Header) CountMatches(table []byte) bool { return h.Element(table, 0).Key == h.TableSize() }

// BucketRoot returns the root page of the bucket that value describes. It returns 0 if the
// bucket is an inline leaf, which then starts at value[BucketSize].
func BucketRoot(value []byte) uint64 { return order.Uint64(value) }

// FreelistEntry decodes entry i of the list that follows the header of a free list page.
func FreelistEntry(list []byte, i int) uint64 { return order.Uint64(list[i*PageIDSize:]) }

// DecodeMeta decodes a meta page, and reports whether its checksum is right.
func DecodeMeta(page []byte) (m Meta, intact bool) {
	return Meta{
		Page:      DecodeHeader(page).ID,
		PageSize:  int64(order.Uint32(page[metaPageSize:])),
		Root:      order.Uint64(page[metaRoot:]),
		Freelist:  order.Uint64(page[metaFreelist:]),
		HighWater: order.Uint64(page[metaHighWater:]),
		Txid:      order.Uint64(page[metaTxid:]),
	}, metaSum(page) == order.Uint64(page[metaChecksum:])
}

// metaFormat returns the magic number and the format version of a meta page.
func metaFormat(page []byte) (magic, version uint32) {
	return order.Uint32(page[metaMagic:]), order.Uint32(page[metaVersion:])
}

func metaSum(page []byte) uint64 {
	sum := fnv.New64a()
	_, _ = sum.Write(page[HeaderSize:metaChecksum]) // never fails
	return sum.Sum64()
}

// EmptyDatabase returns the bytes that bbolt writes into a new file: two meta pages, an empty
// free list and an empty root.
func EmptyDatabase(pageSize int) []byte {
	const freelist, root, pages = 2, 3, 4
	b := make([]byte, pages*pageSize)
	for id, flag := range [pages]uint16{FlagMeta, FlagMeta, freelist: FlagFreelist, root: FlagLeaf} {
		page := b[id*pageSize:]
		order.PutUint64(page, uint64(id))
		order.PutUint16(page[8:], flag)
		if flag != FlagMeta {
			continue
		}
		order.PutUint32(page[metaMagic:], magic)
		order.PutUint32(page[metaVersion:], version)
		order.PutUint32(page[metaPageSize:], uint32(pageSize))
		order.PutUint64(page[metaRoot:], root)
		order.PutUint64(page[metaFreelist:], freelist)
		order.PutUint64(page[metaHighWater:], pages)
		order.PutUint64(page[metaTxid:], uint64(id))
		order.PutUint64(page[metaChecksum:], metaSum(page))
	}
	return b
}
