package boltfile

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltpages"
)

// branchesMax is the most branch pages that CheckBranches reads, upper levels first. They are
// scattered over the file, so reading more from a cold disk would delay the start too much.
const branchesMax = 1024

// CheckBranches looks for cycles in the page tree, which a flipped bit can cause. bbolt would
// follow a cycle for ever, and cannot be interrupted. CheckBranches reads branch pages, not leaves,
// and only the upper ones in a very large file. It reports damage as storage.ErrCorrupt. It does
// not detect other kinds of damage.
func CheckBranches(db *bbolt.DB) error {
	path := db.Path()
	f, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("check %s: %w", path, err)
	}
	defer f.Close() // read-only
	_, err = checkBranches(db, f)
	return err
}

// checkBranches returns how many pages it has read.
func checkBranches(db *bbolt.DB, f *os.File) (int, error) {
	path := db.Path()
	c := &branches{f: f, path: path, size: int64(db.Info().PageSize), seen: map[uint64]bool{}}
	fi, err := f.Stat()
	if err != nil {
		return 0, fmt.Errorf("check %s: %w", path, err)
	}
	c.pages = uint64(fi.Size() / c.size)
	var root uint64
	if err := Guard(path, func() error {
		return db.View(func(tx *bbolt.Tx) error {
			root = uint64(tx.Cursor().Bucket().Root())
			return nil
		})
	}); err != nil {
		return 0, err
	}
	// The file's root page lists the buckets. If it is a leaf, check each bucket's tree, starting
	// from that bucket's root page.
	h, table, err := c.page(root)
	if err != nil {
		return c.reads, err
	}
	roots := []uint64{root}
	if h.Flags == boltpages.FlagLeaf {
		roots = bucketRoots(h, table)
	}
	err = c.walk(roots)
	return c.reads, err
}

type branches struct {
	f     *os.File
	path  string
	size  int64
	pages uint64
	seen  map[uint64]bool // branch pages visited
	reads int
}

func (c *branches) corrupt(no uint64, reason string) error {
	return &storage.CorruptError{File: c.path, Reason: fmt.Sprintf("page %d: %s", no, reason)}
}

// page reads a page without its overflow pages. It returns the header and all bytes after it.
// h.Count is capped at the number of elements that fit into those bytes.
func (c *branches) page(no uint64) (h boltpages.Header, table []byte, err error) {
	if no < 2 || no >= c.pages {
		return h, nil, c.corrupt(no, "there is no such page")
	}
	b := make([]byte, c.size)
	c.reads++
	if _, err := c.f.ReadAt(b, int64(no)*c.size); err != nil {
		return h, nil, c.corrupt(no, err.Error())
	}
	h, table = boltpages.DecodeHeader(b), b[boltpages.HeaderSize:]
	if h.ID != no {
		return h, nil, c.corrupt(no, "its header has another page number")
	}
	h.Count = min(h.Count, len(table)/boltpages.ElementSize)
	return h, table, nil
}

// bucketRoots returns the root pages of the buckets in a leaf page.
func bucketRoots(h boltpages.Header, table []byte) (roots []uint64) {
	for i := range h.Count {
		e := h.Element(table, i)
		if e.Flags != boltpages.FlagBucket || e.Value+boltpages.PageIDSize > int64(len(table)) {
			continue
		}
		if root := boltpages.BucketRoot(table[e.Value:]); root != 0 {
			roots = append(roots, root)
		}
	}
	return roots
}

// walk visits the branch pages of the trees that start at the pages in roots, one tree level at a
// time.
func (c *branches) walk(roots []uint64) error {
	levels := make([][]uint64, len(roots)) // for each tree, the pages to visit next
	for i, no := range roots {
		levels[i] = []uint64{no}
	}
	var leaves []uint64 // pages that should be leaves
	for more := true; more; {
		more = false
		for i, level := range levels {
			children, err := c.children(level)
			if err == errEnough {
				return nil
			}
			if err != nil {
				return err
			}
			if c.leaves(children) {
				leaves = append(leaves, slices.Concat(children...)...)
				children = nil
			}
			levels[i] = slices.Concat(children...)
			more = more || len(levels[i]) > 0
		}
	}
	for _, no := range leaves {
		if c.seen[no] {
			return c.corrupt(no, "it is part of a cycle")
		}
	}
	return nil
}

// errEnough means that branchesMax pages have been read.
var errEnough = errors.New("enough pages have been read")

// children returns the child pages of each branch page in one level of a tree.
func (c *branches) children(level []uint64) (list [][]uint64, err error) {
	for i, no := range level {
		if i%aheadPages == 0 && len(level) > 1 {
			for _, no := range level[i:min(i+aheadPages, len(level))] {
				willNeed(c.f, int64(no)*c.size, c.size)
			}
		}
		if c.seen[no] {
			return nil, c.corrupt(no, "more than one page refers to it")
		}
		if len(c.seen) >= branchesMax {
			return nil, errEnough
		}
		h, table, err := c.page(no)
		if err != nil {
			return nil, err
		}
		if h.Flags != boltpages.FlagBranch {
			continue
		}
		c.seen[no] = true
		of := make([]uint64, h.Count)
		for i := range of {
			of[i] = h.Element(table, i).Child
		}
		if len(of) > 0 {
			list = append(list, of)
		}
	}
	return list, nil
}

// aheadPages is the number of pages that the kernel is asked to read ahead at a time.
const aheadPages = 64

// leaves reports whether the pages of one tree level are leaf pages. children holds those pages,
// grouped by parent. All leaves of a tree have the same depth, so a few readable samples decide for
// the whole level.
func (c *branches) leaves(children [][]uint64) (yes bool) {
	for i := range min(len(children), samples) {
		of := children[i*(len(children)-1)/max(min(len(children), samples)-1, 1)]
		h, _, err := c.page(of[0])
		if err == nil && h.Flags != boltpages.FlagLeaf {
			return false
		}
		yes = yes || err == nil
	}
	return yes
}

// samples is the number of pages that branches.leaves reads to decide whether a tree level consists
// of leaf pages. They are spread evenly over the level.
const samples = 5
