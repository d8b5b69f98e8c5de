package boltfile

import (
	"bytes"
	"sort"

	"go.etcd.io/bbolt"

	"petiole/storage/internal/boltpages"
)

// Leaf is a leaf page as its parent describes it.
type Leaf struct {
	Key    []byte // its first key; valid until the transaction ends
	Offset int64  // in the file
}

// Leaves returns the committed leaf of b that holds key, and those that follow it under the same
// parent, n at most. It reads only the first. It returns none if b has a single page, or after damage.
func Leaves(b *bbolt.Bucket, key []byte, n int) (leaves []Leaf) {
	c := newLengths(b.Tx())
	var parent lengthPage
	at := 0
	for no, depth := uint64(b.Root()), 0; ; depth++ {
		p, err := c.page(no)
		if err != nil || depth > boltpages.MaxDepth {
			return nil
		}
		if p.Flags == boltpages.FlagLeaf {
			break
		}
		parent, at = p, sort.Search(p.Count-1, func(i int) bool { return bytes.Compare(p.key(i+1), key) > 0 })
		no = p.Element(p.table, at).Child
	}
	for i := at; i < min(at+n, parent.Count); i++ {
		leaves = append(leaves, Leaf{parent.key(i), int64(parent.Element(parent.table, i).Child * c.size)})
	}
	return leaves
}

// key returns the i-th key, or nil if damage puts it outside the page.
func (p *lengthPage) key(i int) []byte {
	if e := p.Element(p.table, i); e.Value <= int64(len(p.table)) {
		return p.table[e.Key:e.Value]
	}
	return nil
}
