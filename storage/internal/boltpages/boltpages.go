// Package boltpages reads a bbolt file, however damaged, with its own parser that trusts no page.
// It reports an invalid page together with the key range that the page hides, and skips it.
// [File.Scan] can then search all pages of the file for the hidden entries.
//
// The file is a sequence of pages. Numbers are in the machine's byte order:
//
//	page 0     1     2     3                         high water mark
//	┌───────┬───────┬─────┬─────┬─────┬─ ··· ─┬─────┐
//	│ meta  │ meta  │     │     │     │       │     │   page n at n * page size
//	└───────┴───────┴─────┴─────┴─────┴─ ··· ─┴─────┘
//
// Every page begins with a header. A page may continue in overflow pages after it, which have no
// header:
//
//	0              8        10       12           16
//	┌──────────────┬────────┬────────┬────────────┬─────
//	│ id = n       │ flags  │ count  │ overflow   │ ···
//	│ u64          │ u16    │ u16    │ u32        │
//	└──────────────┴────────┴────────┴────────────┴─────
//	flags: 1 branch, 2 leaf, 4 meta, 16 free list
//
// The meta page with the higher transaction ID is current, if its checksum (FNV-1a of the preceding
// fields) is valid. The other describes the previous commit, whose pages stay intact until the next
// commit:
//
//	16      20        24      28      32        48         56       64     72         80
//	┌───────┬─────────┬───────┬───────┬─────────┬──────────┬────────┬──────┬──────────┐
//	│ magic │ version │ page  │ flags │ root    │ free     │ high   │ txid │ checksum │
//	│       │ 2       │ size  │ 0     │ bucket  │ list     │ water  │      │          │
//	└───────┴─────────┴───────┴───────┴─────────┴──────────┴────────┴──────┴──────────┘
//
// Branch and leaf pages hold a table of elements, followed by the keys and values. Each element
// stores the offset of its key from the element's own start:
//
//	branch  ┌─────┬───────┬──────┐  key ──► child page, whose keys are not below
//	16      │ pos │ ksize │ page │
//	        │ u32 │ u32   │ u64  │
//	        └─────┴───────┴──────┘
//	leaf    ┌───────┬─────┬───────┬───────┐  key, value; flags 1: the value is a bucket
//	16      │ flags │ pos │ ksize │ vsize │
//	        │ u32   │ u32 │ u32   │ u32   │
//	        └───────┴─────┴───────┴───────┘
//	bucket  ┌──────┬──────────┬─────────────────────────────────────────┐
//	        │ root │ sequence │ if root is 0: a leaf page within the    │
//	        │ u64  │ u64      │ value, header and all                   │
//	        └──────┴──────────┴─────────────────────────────────────────┘
//	free    page ids u64, as many as count; if count is 65535, the first is the number
//	list
//
// Only meta pages have a checksum. So a leaf's keys and values may be wrong even if its structure
// is valid. The caller must verify the values and their order.
package boltpages

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"slices"
)

const (
	maxKey = 32768

	// windowSize is the number of bytes read at once.
	windowSize = 128 << 10
	// scanFactor bounds the work that a crafted file can cause in Scan: the keys that Scan reads
	// total at most scanFactor times the file's size.
	scanFactor = 4
	// vainFactor bounds the work that a crafted file can cause in a Walker. Pages whose overflow
	// ranges overlap are examined in vain, and the Walker does that for at most vainFactor times
	// the file's number of pages.
	vainFactor = 16
)

// Kind identifies what is damaged.
type Kind string

// The kinds of damage.
const (
	KindMeta     Kind = "meta page"
	KindBranch   Kind = "branch page"
	KindLeaf     Kind = "leaf page"
	KindPage     Kind = "page" // the page's type is unreadable
	KindFreelist Kind = "free list"
)

// Damage describes an invalid page and the key range that it hides.
type Damage struct { //nolint:errname // first of all it is a description
	Kind   Kind
	Page   uint64 // page number
	Reason string
	// Keys in [Low, High) may be missing because of the damage. nil means no bound.
	Low, High []byte
	// Whole is set if all entries are still readable despite the damage.
	Whole bool
}

// Error describes the damage.
func (d *Damage) Error() string { return fmt.Sprintf("%s %d: %s", d.Kind, d.Page, d.Reason) }

// Meta is an intact meta page.
type Meta struct {
	Page      uint64 // 0 or 1
	PageSize  int64  // in bytes
	Txid      uint64
	Root      uint64 // root page
	Freelist  uint64 // first page of the free list
	HighWater uint64 // pages from here on have never been used
}

// Persisted reports whether the free list is kept in the file.
func (m Meta) Persisted() bool { return m.Freelist != NoFreelist }

// File is a bbolt file. It is not for concurrent use.
type File struct {
	r        io.ReaderAt
	size     int64
	pageSize int64
	metas    []Meta
	damage   []Damage
	scanned  int64 // bytes of keys read by Scan

	window    []byte
	windowOff int64
}

// Open reads the meta pages. It never fails: if no meta page is intact, Scan may still find
// entries.
func Open(r io.ReaderAt, size int64) *File {
	f := &File{r: r, size: max(size, 0), pageSize: 4096}
	m0, err0 := f.meta(0, 0)
	sizes := []int64{4096, 8192, 16384, 32768, 65536, 1024, 2048}
	switch {
	case err0 == nil:
		f.pageSize = m0.PageSize
	default:
		found := false
		for _, ps := range sizes {
			if m, err := f.meta(1, ps); err == nil && m.PageSize == ps {
				f.pageSize, found = ps, true
				break
			}
		}
		if !found {
			f.pageSize = f.guess(sizes)
		}
	}
	m1, err1 := f.meta(1, f.pageSize)
	if err1 == nil && m1.PageSize != f.pageSize {
		err1 = errors.New("its page size is not that of the other")
	}
	for i, err := range []error{err0, err1} {
		if err != nil {
			f.damage = append(f.damage, Damage{Kind: KindMeta, Page: uint64(i), Reason: err.Error()})
		}
	}
	if err0 == nil {
		f.metas = append(f.metas, m0)
	}
	if err1 == nil {
		f.metas = append(f.metas, m1)
	}
	slices.SortFunc(f.metas, func(a, b Meta) int {
		if a.Txid > b.Txid {
			return -1
		}
		return 1
	})
	return f
}

// guess determines the page size without a meta page. Each page header stores its page number, so
// guess returns the size among sizes at which the most headers hold the right number.
func (f *File) guess(sizes []int64) int64 {
	best, most := sizes[0], 0
	for _, ps := range sizes {
		n := 0
		for p := int64(2); p < 512 && (p+1)*ps <= f.size; p++ {
			if h, err := f.header(p * ps); err == nil && h.ID == uint64(p) && (h.Flags == FlagBranch || h.Flags == FlagLeaf) {
				n++
			}
		}
		if n > most {
			best, most = ps, n
		}
	}
	return best
}

func (f *File) meta(no uint64, pageSize int64) (Meta, error) {
	var b [MetaPageSize]byte
	if err := f.read(b[:], int64(no)*pageSize); err != nil {
		return Meta{}, err
	}
	m, intact := DecodeMeta(b[:])
	switch gotMagic, gotVersion := metaFormat(b[:]); {
	case gotMagic != magic:
		return m, errors.New("it is not a meta page")
	case !intact:
		return m, errors.New("it fails its checksum")
	case gotVersion != version:
		return m, fmt.Errorf("it has version %d, this program knows version %d", gotVersion, version)
	case DecodeHeader(b[:]).Flags != FlagMeta || m.Page != no:
		return m, errors.New("its header is not that of a meta page")
	}
	if m.PageSize < 512 || m.PageSize > 1<<20 || bits.OnesCount64(uint64(m.PageSize)) != 1 {
		return m, fmt.Errorf("its page size of %d bytes is invalid", m.PageSize)
	}
	return m, nil
}

// Metas returns the intact meta pages, newest first.
func (f *File) Metas() []Meta { return f.metas }

// MetaDamage returns the damage found in meta pages.
func (f *File) MetaDamage() []Damage { return f.damage }

// PageSize returns the page size in bytes.
func (f *File) PageSize() int { return int(f.pageSize) }

// Pages returns the number of pages in the file. The last one may be truncated.
func (f *File) Pages() uint64 { return uint64((f.size + f.pageSize - 1) / f.pageSize) }

// read fills b from offset off.
func (f *File) read(b []byte, off int64) error {
	n := int64(len(b))
	if off < 0 || off > f.size || n > f.size-off {
		return errors.New("it lies beyond the end of the file")
	}
	if n == 0 {
		return nil
	}
	// Read large ranges and the meta pages directly, bypassing the read buffer (f.window). A caller
	// that wants only the meta pages then reads nothing else.
	if n > windowSize/2 || off <= f.pageSize {
		return f.readAt(b, off)
	}
	if off < f.windowOff || off+n > f.windowOff+int64(len(f.window)) {
		if cap(f.window) == 0 {
			f.window = make([]byte, min(windowSize, f.size))
		}
		f.windowOff = off &^ 4095
		f.window = f.window[:min(windowSize, f.size-f.windowOff)]
		if f.readAt(f.window, f.windowOff) != nil {
			// Part of the larger range read for the buffer (f.window) is unreadable. The requested
			// bytes may still be readable, so read only those.
			f.window = f.window[:0]
			return f.readAt(b, off)
		}
	}
	copy(b, f.window[off-f.windowOff:])
	return nil
}

func (f *File) readAt(b []byte, off int64) error {
	if n, err := f.r.ReadAt(b, off); n < len(b) {
		if err == nil || errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return fmt.Errorf("read at offset %d: %w", off, err)
	}
	return nil
}

func (f *File) header(off int64) (Header, error) {
	var b [HeaderSize]byte
	if err := f.read(b[:], off); err != nil {
		return Header{}, err
	}
	return DecodeHeader(b[:]), nil
}

// Entry is a leaf's key with its value or bucket.
type Entry struct {
	Page     uint64 // number of the leaf page
	Key      []byte // valid only until the callback that received the Entry returns
	IsBucket bool

	f    *File
	off  int64 // file offset of the value
	size int
}

// Size returns the length of the value.
func (e *Entry) Size() int { return e.size }

// Offset returns the value's offset in the file.
func (e *Entry) Offset() int64 { return e.off }

// Value reads and returns the value. It uses dst if that is large enough.
func (e *Entry) Value(dst []byte) ([]byte, error) { return e.f.ReadAt(dst, e.off, e.size) }

// ReadAt reads size bytes at off. It uses dst if that is large enough.
func (f *File) ReadAt(dst []byte, off int64, size int) ([]byte, error) {
	if size < 0 || off < 0 || int64(size) > f.size-min(off, f.size) {
		return nil, errors.New("it lies beyond the end of the file")
	}
	if cap(dst) < size {
		dst = make([]byte, size)
	}
	dst = dst[:size]
	return dst, f.read(dst, off)
}

// Bucket locates the root of a bucket's tree.
type Bucket struct {
	root uint64
	off  int64 // file offset of the inline leaf, if root is 0
	size int64
}

// Root returns the top-level bucket of meta page m.
func (f *File) Root(m Meta) Bucket { return Bucket{root: m.Root} }

// Bucket returns the bucket that is the value of e.
func (f *File) Bucket(e Entry) (Bucket, error) {
	var b [BucketSize]byte
	if !e.IsBucket || e.size < BucketSize {
		return Bucket{}, errors.New("it is not a bucket")
	}
	if err := f.read(b[:], e.off); err != nil {
		return Bucket{}, err
	}
	root := BucketRoot(b[:])
	if root != 0 {
		return Bucket{root: root}, nil
	}
	if e.size < BucketSize+HeaderSize {
		return Bucket{}, errors.New("it is truncated")
	}
	return Bucket{off: e.off + BucketSize, size: int64(e.size - BucketSize)}, nil
}

// Walker walks the B+trees that one meta page leads to. In an intact file, no two of them share a
// page.
type Walker struct {
	f      *File
	seen   []uint64 // bitmap of the visited pages
	entry  func(Entry) error
	damage func(Damage)
	vain   uint64 // pages examined in vain, because overflow ranges overlapped; see vainFactor
	first  []byte // the parent's key for the current page, kept until it has been compared with the page's own first key
}

// NewWalker returns a Walker that calls damage for each invalid page.
func (f *File) NewWalker(damage func(Damage)) *Walker {
	return &Walker{f: f, seen: make([]uint64, f.Pages()/64+1), damage: damage}
}

// Seen reports whether the walker has visited a page.
func (w *Walker) Seen(page uint64) bool {
	return page/64 < uint64(len(w.seen)) && w.seen[page/64]&(1<<(page%64)) != 0
}

// see marks n pages, starting at page, as visited. If any of them was already visited, it marks
// none and returns false.
func (w *Walker) see(page, n uint64) bool {
	if w.vain > vainFactor*w.f.Pages() {
		return false // give up: only a crafted file has this many overlapping pages
	}
	for p := page; p < page+n; p++ {
		if w.Seen(p) {
			w.vain += p - page
			return false
		}
	}
	for p := page; p < page+n; p++ {
		if p/64 < uint64(len(w.seen)) {
			w.seen[p/64] |= 1 << (p % 64)
		}
	}
	return true
}

// Walk calls entry for all readable entries of b. It stops at entry's first error and returns it.
// Entries come in key order, except where there is damage.
func (w *Walker) Walk(b Bucket, entry func(Entry) error) error {
	outer := w.entry // the callback may call Walk itself, so restore the outer callback afterwards
	w.entry = entry
	defer func() { w.entry = outer }()
	if b.root != 0 {
		return w.page(b.root, nil, nil, 0)
	}
	h, err := w.f.header(b.off)
	if err == nil && h.Flags != FlagLeaf {
		err = errors.New("an inline bucket is not a leaf")
	}
	page := uint64(b.off / w.f.pageSize)
	if err != nil {
		w.damage(Damage{Kind: KindLeaf, Page: page, Reason: err.Error()})
		return nil
	}
	if b.size > HeaderSize {
		w.recount(KindLeaf, page, b.off, &h)
	}
	if h.Count == 0 && b.size > HeaderSize {
		w.damage(Damage{Kind: KindLeaf, Page: page, Reason: "an inline bucket has content but an element count of 0"})
		return nil
	}
	if h.ID != 0 {
		w.damage(Damage{Kind: KindLeaf, Page: page, Whole: true, Reason: "an inline bucket has a page number"})
	}
	return w.leaf(page, b.off, b.off+b.size, h, nil, nil)
}

// page walks the subtree below the page with the number no. The subtree's keys must lie in [low,
// high).
func (w *Walker) page(no uint64, low, high []byte, depth int) error {
	f := w.f
	bad := func(kind Kind, format string, args ...any) {
		w.damage(Damage{
			Kind: kind, Page: no, Reason: fmt.Sprintf(format, args...),
			Low: bytes.Clone(low), High: bytes.Clone(high),
		})
	}
	if no < 2 || no >= f.Pages() {
		bad(KindPage, "there is no such page, the file has %d", f.Pages())
		return nil
	}
	if depth > MaxDepth {
		bad(KindPage, "the tree is too deep")
		return nil
	}
	off := int64(no) * f.pageSize
	h, err := f.header(off)
	if err != nil {
		bad(KindPage, "%v", err)
		return nil
	}
	kind := KindLeaf
	switch h.Flags {
	case FlagLeaf:
	case FlagBranch:
		kind = KindBranch
	default:
		bad(KindPage, "it is neither a branch nor a leaf")
		return nil
	}
	if h.ID != no {
		bad(kind, "its header has page number %d", h.ID)
		return nil
	}
	w.recount(kind, no, off, &h)
	run := uint64(h.Overflow) + 1
	if n, ok := f.run(off, h); ok && n != run {
		w.damage(Damage{Kind: kind, Page: no, Whole: true, Reason: fmt.Sprintf(
			"its header has %d overflow pages, but its content needs %d", h.Overflow, n-1)})
		run = n
	}
	if run > f.Pages()-no {
		if kind == KindBranch || f.Pages()-no < 1 {
			bad(kind, "it extends beyond the end of the file")
			return nil
		}
		// The file ends in the middle of this leaf. Read the entries that lie before the end of the
		// file.
		run = f.Pages() - no
	}
	end := min(off+int64(run)*f.pageSize, f.size)
	if first, err := w.firstKey(off, end, h); err == nil && first != nil && (bytes.Compare(first, low) < 0 && len(low) > 0 || high != nil && bytes.Compare(first, high) >= 0) {
		bad(kind, "it holds keys of another page")
		return nil
	}
	if !w.see(no, run) {
		bad(kind, "it belongs to another page already")
		return nil
	}
	if kind == KindLeaf {
		return w.leaf(no, off, end, h, low, high)
	}
	return w.branch(no, off, end, h, low, high, depth)
}

// recount corrects a damaged element count. The first key begins where the element table ends, so
// its position gives the count. All elements must agree with that count.
func (w *Walker) recount(kind Kind, no uint64, off int64, h *Header) {
	var first [ElementSize]byte
	if w.f.read(first[:], off+HeaderSize) != nil {
		return
	}
	fixed := *h
	fixed.Count = int(uint16(h.Element(first[:], 0).Key / ElementSize))
	if fixed.Count == 0 || fixed.Count == h.Count {
		return
	}
	if _, ok := w.f.run(off, fixed); ok {
		w.damage(Damage{Kind: kind, Page: no, Whole: true, Reason: fmt.Sprintf("its header counts %d elements, but it has %d", h.Count, fixed.Count)})
		*h = fixed
	}
}

// run returns the number of consecutive pages that the content of a branch or leaf takes. ok is
// false unless the keys and values are contiguous and in element order.
func (f *File) run(off int64, h Header) (pages uint64, ok bool) {
	if h.Count == 0 {
		return 1, h.Flags == FlagLeaf
	}
	elements, err := f.table(off, f.size, h, nil)
	if err != nil {
		return 0, false
	}
	end := int64(len(elements))
	for i := range h.Count {
		e := h.Element(elements, i)
		if e.Key != end {
			return 0, false
		}
		end = e.End
	}
	return uint64((HeaderSize + end + f.pageSize - 1) / f.pageSize), true
}

// firstKey returns the first key of a branch or leaf, nil if it has none.
func (w *Walker) firstKey(off, end int64, h Header) ([]byte, error) {
	if h.Count == 0 {
		return nil, nil
	}
	var b [ElementSize]byte
	at := off + HeaderSize
	if at+ElementSize > end {
		return nil, io.ErrUnexpectedEOF
	}
	if err := w.f.read(b[:], at); err != nil {
		return nil, err
	}
	e := h.Element(b[:], 0)
	if e.KeySize() == 0 || e.KeySize() > maxKey || at+e.Value > end {
		return nil, errors.New("its first key lies outside")
	}
	return w.f.ReadAt(nil, at+e.Key, int(e.KeySize()))
}

// table reads the element table of the page that spans [off, end).
func (f *File) table(off, end int64, h Header, buf []byte) ([]byte, error) {
	n := h.TableSize()
	if off+HeaderSize+n > end {
		return buf, fmt.Errorf("it is too short for its %d elements", h.Count)
	}
	return f.ReadAt(buf, off+HeaderSize, int(n))
}

func (w *Walker) branch(no uint64, off, end int64, h Header, low, high []byte, depth int) error {
	report := func(reason string) {
		w.damage(Damage{Kind: KindBranch, Page: no, Reason: reason, Low: bytes.Clone(low), High: bytes.Clone(high)})
	}
	elements, err := w.f.table(off, end, h, nil)
	if err == nil && h.Count == 0 {
		err = errors.New("it has no elements")
	}
	if err != nil {
		report(err.Error())
		return nil
	}
	type child struct {
		key  []byte
		page uint64
	}
	children := make([]child, 0, h.Count)
	used, sound := int64(0), h.CountMatches(elements)
	for i := range h.Count {
		e := h.Element(elements, i)
		c, at, ksize := child{page: e.Child}, off+HeaderSize+e.Key, e.KeySize()
		used += ksize
		if e.Key < h.TableSize() || ksize == 0 || ksize > maxKey || at+ksize > end || used > end-off {
			sound = false
		} else if c.key, err = w.f.ReadAt(nil, at, int(ksize)); err != nil {
			c.key, sound = nil, false
		}
		if n := len(children); n > 0 && c.key != nil && bytes.Compare(children[n-1].key, c.key) >= 0 {
			sound = false
		}
		children = append(children, c)
	}
	if !sound {
		// The children's key ranges are unknown. Report that, but still walk the children, which
		// may be intact.
		report("its keys are invalid")
	} else if w.misfiled(children[0].key) {
		w.damage(Damage{Kind: KindBranch, Page: no, Whole: true, Reason: reasonMisfiled})
	}
	defer func() { w.first = nil }()
	for i, c := range children {
		from, to := low, high
		w.first = nil
		if sound {
			w.first = c.key
			if i > 0 || low != nil {
				from = c.key
			}
			if i+1 < len(children) {
				to = children[i+1].key
			}
		}
		if err := w.page(c.page, from, to, depth+1); err != nil {
			return err
		}
	}
	return nil
}

func (w *Walker) leaf(no uint64, off, end int64, h Header, low, high []byte) error {
	outside, misfiled := "", false
	bad, err := w.f.leaf(no, off, end, h, func(e Entry) error {
		misfiled = w.misfiled(e.Key) || misfiled
		if bytes.Compare(e.Key, low) < 0 || high != nil && bytes.Compare(e.Key, high) >= 0 {
			outside = "it holds a key that belongs on another page"
		}
		return w.entry(e)
	})
	if bad == "" {
		bad = outside
	}
	if bad != "" {
		w.damage(Damage{Kind: KindLeaf, Page: no, Reason: bad, Low: bytes.Clone(low), High: bytes.Clone(high)})
	} else if misfiled {
		w.damage(Damage{Kind: KindLeaf, Page: no, Whole: true, Reason: reasonMisfiled})
	}
	return err
}

const reasonMisfiled = "its parent lists it under another key"

// misfiled reports whether a page's first key differs from the key under which its parent lists it.
// A difference does not affect readers. It does affect writes, because bbolt uses the first key to
// find the parent's entry when it rewrites the page.
func (w *Walker) misfiled(key []byte) bool {
	first := w.first
	w.first = nil
	return first != nil && !bytes.Equal(first, key)
}

// leaf calls entry for each valid entry of a leaf page. The result bad describes any damage to the
// page.
func (f *File) leaf(no uint64, off, end int64, h Header, entry func(Entry) error) (bad string, err error) {
	elements, err := f.table(off, end, h, nil)
	if err != nil {
		return err.Error(), nil
	}
	if h.Count > 0 && !h.CountMatches(elements) {
		bad = "its element count is wrong"
	}
	used := int64(0)
	var last, key []byte
	for i := range h.Count {
		e := h.Element(elements, i)
		at, ksize, vsize := off+HeaderSize+e.Key, e.KeySize(), e.End-e.Value
		if e.Flags > FlagBucket || e.Key < h.TableSize() || ksize == 0 || ksize > maxKey || at+ksize+vsize > end || used+ksize+vsize > end-off {
			bad = fmt.Sprintf("element %d is invalid", i)
			continue
		}
		used += ksize + vsize
		if key, err = f.ReadAt(key, at, int(ksize)); err != nil {
			bad = err.Error()
			continue
		}
		if last != nil && bytes.Compare(last, key) >= 0 {
			bad = fmt.Sprintf("the key of element %d is out of order", i)
		}
		last = append(last[:0], key...)
		if err := entry(Entry{Page: no, Key: key, IsBucket: e.Flags == FlagBucket, f: f, off: at + ksize, size: int(vsize)}); err != nil {
			return bad, err
		}
	}
	return bad, nil
}

// Scan calls entry for everything that looks like a leaf entry in any page, used or free. It stops
// at entry's first error and returns it. It reports the entries of inline buckets, but not buckets
// themselves. The overflow pages of a freed page may have been reused, so its values may be wrong.
// progress, if not nil, is called periodically with the bytes scanned since its last call.
func (f *File) Scan(ctx context.Context, progress func(int), entry func(Entry) error) error {
	f.scanned = 0
	errSpent := errors.New("spent")
	pages := f.Pages()
	since := 0
	for no := uint64(2); no < pages; no++ {
		since += int(f.pageSize)
		if since >= 1<<20 {
			if progress != nil {
				progress(since)
			}
			since = 0
			if err := ctx.Err(); err != nil {
				return err
			}
		}
		off := int64(no) * f.pageSize
		h, err := f.header(off)
		if err != nil || h.Flags != FlagLeaf || h.Count == 0 {
			continue
		}
		run := uint64(h.Overflow) + 1
		if n, ok := f.run(off, h); ok {
			run = n
		}
		run = min(run, pages-no)
		end := min(off+int64(run)*f.pageSize, f.size)
		_, err = f.leaf(no, off, end, h, func(e Entry) error {
			f.scanned += int64(len(e.Key) + ElementSize)
			if f.scanned > scanFactor*f.size+1<<20 {
				return errSpent
			}
			if e.IsBucket {
				// A small bucket has no page of its own: its entries are inside this value, so read
				// them here.
				return f.inline(e, entry)
			}
			return entry(e)
		})
		if err != nil {
			if errors.Is(err, errSpent) {
				return fmt.Errorf("too many pages overlap, the scan stopped at page %d", no)
			}
			return err
		}
	}
	return nil
}

func (f *File) inline(e Entry, entry func(Entry) error) error {
	b, err := f.Bucket(e)
	if err != nil || b.root != 0 {
		return nil
	}
	h, err := f.header(b.off)
	if err != nil || h.Flags != FlagLeaf || h.Count == 0 {
		return nil
	}
	_, err = f.leaf(e.Page, b.off, b.off+b.size, h, func(e Entry) error {
		f.scanned += int64(len(e.Key) + ElementSize)
		if f.scanned > scanFactor*f.size+1<<20 || e.IsBucket {
			return nil
		}
		return entry(e)
	})
	return err
}

// FreeCount returns the number of free pages of meta page m, without reading the whole free list.
// The error is a *Damage.
func (f *File) FreeCount(m Meta) (uint64, error) {
	n, _, err := f.freeCount(m)
	return n, err
}

// freeCount is like FreeCount, but also returns the file offset of the list's entries.
func (f *File) freeCount(m Meta) (n uint64, at int64, err error) {
	bad := func(format string, args ...any) error {
		return &Damage{Kind: KindFreelist, Page: m.Freelist, Reason: fmt.Sprintf(format, args...)}
	}
	if m.Freelist < 2 || m.Freelist >= f.Pages() {
		return 0, 0, bad("there is no such page, the file has %d", f.Pages())
	}
	off := int64(m.Freelist) * f.pageSize
	h, err := f.header(off)
	if err != nil {
		return 0, 0, bad("%v", err)
	}
	if h.Flags != FlagFreelist || h.ID != m.Freelist {
		return 0, 0, bad("it is not a free list page")
	}
	end := min(off+(int64(h.Overflow)+1)*f.pageSize, f.size)
	at, n = off+HeaderSize, uint64(h.Count)
	if h.Count == LongFreelist {
		var b [PageIDSize]byte
		if err := f.read(b[:], at); err != nil {
			return 0, 0, bad("%v", err)
		}
		at, n = at+PageIDSize, FreelistEntry(b[:], 0)
	}
	if n > uint64(max(end-at, 0))/PageIDSize {
		return 0, 0, bad("it is too short for its %d entries", n)
	}
	return n, at, nil
}

// Freelist reads the free list of meta page m. The error is a *Damage.
func (f *File) Freelist(m Meta) ([]uint64, error) {
	bad := func(format string, args ...any) error {
		return &Damage{Kind: KindFreelist, Page: m.Freelist, Reason: fmt.Sprintf(format, args...)}
	}
	n, at, err := f.freeCount(m)
	if err != nil {
		return nil, err
	}
	b, err := f.ReadAt(nil, at, int(n)*PageIDSize)
	if err != nil {
		return nil, bad("%v", err)
	}
	ids := make([]uint64, n)
	for i := range ids {
		ids[i] = FreelistEntry(b, i)
		if ids[i] < 2 || ids[i] >= m.HighWater || i > 0 && ids[i] <= ids[i-1] {
			return nil, bad("it names page %d, out of order or out of range", ids[i])
		}
	}
	return ids, nil
}

// PageInfo holds the fields of a page's header.
type PageInfo struct {
	Page     uint64
	Kind     Kind // KindMeta, KindBranch, KindLeaf, KindFreelist, or KindPage if invalid
	Overflow uint32
}

// Info reads the header of a page.
func (f *File) Info(no uint64) PageInfo {
	i := PageInfo{Page: no, Kind: KindPage}
	if no >= f.Pages() {
		return i
	}
	h, err := f.header(int64(no) * f.pageSize)
	if err != nil || h.ID != no {
		return i
	}
	switch h.Flags {
	case FlagBranch:
		i.Kind = KindBranch
	case FlagLeaf:
		i.Kind = KindLeaf
	case FlagMeta:
		i.Kind = KindMeta
	case FlagFreelist:
		i.Kind = KindFreelist
	default:
		return i
	}
	i.Overflow = h.Overflow
	return i
}
