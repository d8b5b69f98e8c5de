package boltfile

import (
	"bytes"
	"fmt"
	"reflect"
	"unsafe"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltpages"
)

// When a transaction rewrites a page, bbolt frees that page and as many overflow pages as its
// header states. Nothing else checks that count. If it is one too high, bbolt frees a page in use,
// and a later transaction overwrites it. If it is far too high, the commit runs for hours and
// exhausts memory. So before a commit, the count must match the content in every page that may be
// freed:
//
//	nodes     the modified pages, which bbolt holds in memory
//	siblings  the neighbours of nodes with deletions, which may be merged
//	buckets   the pages of buckets that contain buckets
//	list      the free list
//
// bbolt has no API that names these pages, so this file reads its private fields. pin.go checks
// that they exist.

// checkLengths fails with storage.ErrCorrupt if committing tx would free a page whose length does
// not match its content.
func checkLengths(tx *bbolt.Tx) error { return newLengths(tx).commit(tx) }

func (c *lengths) commit(tx *bbolt.Tx) error {
	t := reflect.ValueOf(tx).Elem()
	if err := c.bucket(t.FieldByName("root")); err != nil {
		return err
	}
	return c.freelist(tx, t.FieldByName("meta").Elem().FieldByName("freelist").Uint())
}

// DeleteBucket calls tx.DeleteBucket, which frees all pages of the bucket. The bucket must not
// contain buckets. It fails with storage.ErrCorrupt if a page's length does not match its content.
func DeleteBucket(tx *bbolt.Tx, name []byte) error {
	if b := tx.Bucket(name); b != nil && b.Root() != 0 {
		if err := newLengths(tx).tree(uint64(b.Root())); err != nil {
			return err
		}
	}
	return tx.DeleteBucket(name)
}

// CheckLengths checks that the length of every page in use matches its content. It reads all those
// pages, so use it only on small files. tx may be read-only.
func CheckLengths(tx *bbolt.Tx) error {
	c := newLengths(tx)
	if err := c.buckets(tx, nil); err != nil {
		return err
	}
	return c.freelist(tx, reflect.ValueOf(tx).Elem().FieldByName("meta").Elem().FieldByName("freelist").Uint())
}

// CheckBucket fails with storage.ErrCorrupt if a page of the named bucket has a wrong entry count
// or length. An entry count that is too low would hide entries from readers.
func CheckBucket(tx *bbolt.Tx, name []byte) error { return newLengths(tx).buckets(tx, name) }

// buckets checks the committed pages of the named bucket, or of all if name is nil.
func (c *lengths) buckets(tx *bbolt.Tx, name []byte) error {
	return c.walk(uint64(tx.Cursor().Bucket().Root()), func(no uint64, p lengthPage) error {
		for i := 0; i < p.Count && p.Flags == boltpages.FlagLeaf; i++ {
			e := p.Element(p.table, i)
			if e.End > int64(len(p.table)) {
				return c.corrupt(no, "element %d lies outside", i)
			}
			if name != nil && !bytes.Equal(name, p.table[e.Key:e.Value]) {
				continue
			}
			if err := c.bucketValue(no, p.table[e.Value:e.End]); err != nil {
				return err
			}
		}
		return nil
	})
}

// bucketValue checks the pages of the bbolt bucket whose descriptor is v. no is the number of the
// page that holds v.
func (c *lengths) bucketValue(no uint64, v []byte) error {
	if len(v) == boltpages.BucketSize {
		return c.tree(boltpages.BucketRoot(v))
	}
	if len(v) >= boltpages.BucketSize+boltpages.HeaderSize && boltpages.BucketRoot(v) == 0 {
		leaf := v[boltpages.BucketSize:]
		h := boltpages.Header{Flags: boltpages.FlagLeaf, Count: boltpages.DecodeHeader(leaf).Count}
		if end, ok := contentEnd(h, leaf); ok && end == uint64(len(leaf)) {
			return nil
		}
	}
	return c.corrupt(no, "a bucket within it has a wrong count or length")
}

// Commit checks page lengths and commits a transaction that was not started by Update.
func Commit(tx *bbolt.Tx) error {
	if err := checkLengths(tx); err != nil {
		return err
	}
	return tx.Commit()
}

// lengths checks that the number of overflow pages in each page's header matches the page's
// content. It reads the pages from the memory map, within a transaction.
type lengths struct {
	path  string
	data  []byte
	size  uint64 // page size
	pages uint64 // number of pages below bbolt's high-water mark

	checked map[uint64]bool // records which pages were checked; set only by tests
}

func newLengths(tx *bbolt.Tx) *lengths {
	db := tx.DB()
	info := db.Info()
	c := &lengths{path: db.Path(), size: uint64(info.PageSize)}
	n := min(tx.Size(), reflect.ValueOf(db).Elem().FieldByName("datasz").Int())
	c.data = unsafe.Slice(*(**byte)(unsafe.Pointer(&info.Data)), n)
	c.pages = uint64(n) / c.size
	return c
}

func (c *lengths) corrupt(no uint64, format string, args ...any) error {
	return &storage.CorruptError{File: c.path, Reason: fmt.Sprintf("%spage %d: ", storage.StructurePrefix, no) + fmt.Sprintf(format, args...)}
}

// lengthPage is a branch or leaf page whose length has been verified.
type lengthPage struct {
	boltpages.Header
	table []byte // the page's bytes from the end of its header to the end of its content
}

// page verifies the length of the page with the number no, and returns the page.
func (c *lengths) page(no uint64) (p lengthPage, err error) {
	if no < 2 || no >= c.pages {
		return p, c.corrupt(no, "there is no such page")
	}
	rest := c.data[no*c.size:]
	p.Header = boltpages.DecodeHeader(rest)
	if p.ID != no || p.Flags != boltpages.FlagBranch && p.Flags != boltpages.FlagLeaf {
		return p, c.corrupt(no, "it has an invalid header")
	}
	end, ok := contentEnd(p.Header, rest)
	if !ok {
		return p, c.corrupt(no, "its element count is wrong")
	}
	if n := (end + c.size - 1) / c.size; n != uint64(p.Overflow)+1 || n > c.pages-no {
		return p, c.corrupt(no, "its header has %d overflow pages, but its content needs %d", p.Overflow, n-1)
	}
	p.table = rest[boltpages.HeaderSize:end]
	if c.checked != nil {
		c.checked[no] = true
	}
	return p, nil
}

// contentEnd returns the offset in page at which its last key or value ends. bbolt writes keys and
// values in the order of the elements. ok is false if h.Count is wrong.
func contentEnd(h boltpages.Header, page []byte) (end uint64, ok bool) {
	table := page[boltpages.HeaderSize:]
	if h.Count == 0 { // an empty page has zeros in place of its first element
		return boltpages.HeaderSize, h.Flags == boltpages.FlagLeaf && (len(table) < boltpages.ElementSize || h.CountMatches(table))
	}
	if h.TableSize() > int64(len(table)) {
		return 0, false
	}
	return boltpages.HeaderSize + uint64(h.Element(table, h.Count-1).End), h.CountMatches(table)
}

// children returns a branch's child pages.
func (p *lengthPage) children() []uint64 {
	if p.Flags != boltpages.FlagBranch {
		return nil
	}
	list := make([]uint64, p.Count)
	for i := range list {
		list[i] = p.Element(p.table, i).Child
	}
	return list
}

// small reports whether p is a branch page that bbolt may merge with a neighbour after it loses a
// few children. A branch loses children when they are merged with each other.
func (p *lengthPage) small(size uint64) bool {
	if p.Flags != boltpages.FlagBranch {
		return false // a leaf has no children to lose: it shrinks only when its own entries are deleted
	}
	const lost = 3
	longest := 0
	for i := range p.Count {
		longest = max(longest, int(p.Element(p.table, i).KeySize()))
	}
	return p.Count <= lost+2 || boltpages.HeaderSize+len(p.table)-lost*(boltpages.ElementSize+longest) <= int(size)/2
}

// tree checks all pages of a tree.
func (c *lengths) tree(root uint64) error {
	return c.walk(root, func(uint64, lengthPage) error { return nil })
}

// walk checks and visits all pages of a tree.
func (c *lengths) walk(root uint64, visit func(no uint64, p lengthPage) error) error {
	seen := make([]uint64, c.pages/64+1)
	level := []uint64{root}
	for len(level) > 0 {
		var next []uint64
		for _, no := range level {
			p, err := c.page(no)
			if err != nil {
				return err
			}
			if seen[no/64]&(1<<(no%64)) != 0 {
				return c.corrupt(no, "more than one page refers to it")
			}
			seen[no/64] |= 1 << (no % 64)
			if err := visit(no, p); err != nil {
				return err
			}
			next = append(next, p.children()...)
		}
		level = next
	}
	return nil
}

// bucket checks the pages that a commit would free in the bbolt.Bucket b and in its nested buckets.
func (c *lengths) bucket(b reflect.Value) error {
	root := b.FieldByName("InBucket").Elem().FieldByName("root").Uint()
	nodes, buckets := b.FieldByName("nodes"), b.FieldByName("buckets")
	hot := map[uint64]bool{} // pages from which the transaction deleted an entry, and their ancestors
	for i := nodes.MapRange(); i.Next(); {
		no := i.Key().Uint()
		if no == 0 {
			continue // an inline bucket has no page of its own
		}
		if _, err := c.page(no); err != nil {
			return err
		}
		n := i.Value()
		if !n.Elem().FieldByName("unbalanced").Bool() {
			continue
		}
		for ; !n.IsNil(); n = n.Elem().FieldByName("parent") {
			no := n.Elem().FieldByName("pgid").Uint()
			if hot[no] {
				break
			}
			hot[no] = true
		}
	}
	if root != 0 && buckets.Len() > 0 {
		if err := c.tree(root); err != nil {
			return err
		}
	} else if root != 0 && len(hot) > 0 {
		if err := c.siblings(root, hot); err != nil {
			return err
		}
	}
	for i := buckets.MapRange(); i.Next(); {
		if err := c.bucket(i.Value().Elem()); err != nil {
			return err
		}
	}
	return nil
}

// siblings checks the lengths of the neighbours of every page in hot (the pages with a deletion in
// or below them), because bbolt merges a page that has become small with a neighbour. The parents
// may have been merged first, so neighbours under another parent are checked too.
func (c *lengths) siblings(root uint64, hot map[uint64]bool) error {
	level := []uint64{root}
	for depth := 0; len(level) > 0; depth++ {
		if depth > boltpages.MaxDepth {
			return c.corrupt(root, "the tree below it is too deep")
		}
		visit := make([]*lengthPage, len(level))
		look := func(i int) (more bool, err error) {
			if i < 0 || i >= len(level) {
				return false, nil
			}
			if visit[i] == nil {
				p, err := c.page(level[i])
				if err != nil {
					return false, err
				}
				visit[i] = &p
			}
			return !hot[level[i]] && visit[i].small(c.size), nil
		}
		for i, no := range level {
			if !hot[no] {
				continue
			}
			if _, err := look(i); err != nil {
				return err
			}
			for _, step := range []int{-1, 1} {
				for j, more := i+step, true; more; j += step {
					var err error
					if more, err = look(j); err != nil {
						return err
					}
				}
			}
		}
		var next []uint64
		for _, p := range visit {
			if p != nil {
				next = append(next, p.children()...)
			}
		}
		level = next
	}
	return nil
}

// freelist checks the length of the free list that starts at the page with the number no. bbolt
// computes the list's size before it removes the list's own pages from it, so the list's last page
// may be empty.
func (c *lengths) freelist(tx *bbolt.Tx, no uint64) error {
	if no == boltpages.NoFreelist {
		return nil
	}
	if no < 2 || no >= c.pages {
		return c.corrupt(no, "there is no such page")
	}
	b := c.data[no*c.size:]
	h := boltpages.DecodeHeader(b)
	if h.ID != no || h.Flags != boltpages.FlagFreelist {
		return c.corrupt(no, "it is not a list of free pages")
	}
	n, overflow := uint64(h.Count), uint64(h.Overflow)
	if n == boltpages.LongFreelist {
		n = boltpages.FreelistEntry(b[boltpages.HeaderSize:], 0) + 1
		if n > c.pages+1 {
			return c.corrupt(no, "it lists more pages than the file has")
		}
	}
	end := boltpages.HeaderSize + 8*n
	bad := func() error {
		return c.corrupt(no, "its header has %d overflow pages for %d entries", overflow, n)
	}
	least := end / c.size
	before := end + 8*(overflow+1) + 8 // upper bound of the size that bbolt computed: it included the list's own pages and an entry for the count
	if overflow < least || overflow > before/c.size || overflow >= c.pages-no {
		return bad()
	}
	for i := uint64(1); i <= overflow; i++ {
		if p, _ := tx.Page(int(no + i)); p != nil && p.Type == "free" { // ignore the error of tx.Page, which only means that the free list is not loaded
			return bad()
		}
	}
	for _, x := range b[(least+1)*c.size : (overflow+1)*c.size] {
		if x != 0 {
			return bad()
		}
	}
	return nil
}
