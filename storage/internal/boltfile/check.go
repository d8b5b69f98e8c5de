package boltfile

import (
	"fmt"
	"os"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltpages"
)

// Check calls found for each structural damage in a database opened by OpenReadOnly. It checks the
// page tree, the free list and both meta pages. bbolt itself would silently fall back from a
// damaged meta page to the older one.
//
// Check reads the file. bbolt's own check reads the memory map on a goroutine of its own, where an
// unreadable page would crash the process.
func Check(db *bbolt.DB, found func(error)) {
	corrupt := func(format string, args ...any) {
		found(&storage.CorruptError{File: db.Path(), Reason: fmt.Sprintf(format, args...)})
	}
	if err := checkMetas(db, corrupt); err != nil {
		found(fmt.Errorf("read %s: %w", db.Path(), err))
	}
	if err := Scan(db.Path(), Visitor{Tree: func(_ string, err error) { found(err) }, Freelist: found}); err != nil {
		found(fmt.Errorf("read %s: %w", db.Path(), err))
	}
}

// Visitor holds the callbacks of [Scan]. Damage is reported as a storage.CorruptError.
type Visitor struct {
	// Entry receives each entry, and may keep the value. If Entry is nil, no values are read.
	Entry func(bucket, key string, value []byte)
	// Tree is called for damage to a bucket's pages. For the top-level tree, which lists the
	// buckets, bucket is "".
	Tree func(bucket string, err error)
	// Freelist is called for damage to the list of free pages, which affects writes but not reads.
	Freelist func(error)
}

// Scan walks all pages without bbolt, and checks that each is either used once or free. The file
// must not change meanwhile.
func Scan(path string, v Visitor) error {
	corrupt := func(format string, args ...any) error {
		return &storage.CorruptError{File: path, Reason: fmt.Sprintf(storage.StructurePrefix+format, args...)}
	}
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close() // read-only
	fi, err := file.Stat()
	if err != nil {
		return err
	}
	f := boltpages.Open(file, fi.Size())
	metas := f.Metas()
	if len(metas) == 0 {
		v.Tree("", corrupt("no meta page is intact"))
		return nil
	}
	m, whole, bucket := metas[0], true, ""
	damaged := func(format string, args ...any) {
		whole = false
		v.Tree(bucket, corrupt(format, args...))
	}
	w := f.NewWalker(func(d boltpages.Damage) { damaged("%v", &d) })
	var entry func(boltpages.Entry) error
	entry = func(e boltpages.Entry) error {
		if e.IsBucket || bucket == "" {
			b, err := f.Bucket(e)
			if err != nil {
				damaged("bucket %.64q on page %d: %v", e.Key, e.Page, err)
				return nil
			}
			if bucket == "" { // remember a top-level bucket's name: damage in its nested buckets is reported under that name too
				bucket = string(e.Key)
				defer func() { bucket = "" }()
			}
			return w.Walk(b, entry)
		}
		if v.Entry == nil {
			return nil
		}
		if value, err := e.Value(nil); err != nil {
			damaged("value %.64q on page %d: %v", e.Key, e.Page, err)
		} else {
			v.Entry(bucket, string(e.Key), value)
		}
		return nil
	}
	if err := w.Walk(f.Root(m), entry); err != nil {
		return err
	}
	checkFreelist(f, w, whole, func(format string, args ...any) { v.Freelist(corrupt(format, args...)) })
	return nil
}

// checkFreelist compares the free list with the pages that the walker w has visited. whole is set
// if the walk found no damage.
func checkFreelist(f *boltpages.File, w *boltpages.Walker, whole bool, corrupt func(string, ...any)) {
	m := f.Metas()[0]
	if !m.Persisted() {
		corrupt("the list of free pages is missing")
		return
	}
	free, err := f.Freelist(m)
	if err != nil {
		corrupt("%v", err)
		return
	}
	list := m.Freelist + uint64(f.Info(m.Freelist).Overflow)
	for no := uint64(2); no < m.HighWater; no++ {
		isFree := len(free) > 0 && free[0] == no
		if isFree {
			free = free[1:]
		}
		switch used := w.Seen(no) || no >= m.Freelist && no <= list; {
		case used && isFree:
			corrupt("page %d is in use, and in the list of free pages", no)
		case !used && !isFree && whole: // report an unreferenced page only in an undamaged file: an unreadable page might have referred to it
			corrupt("page %d is neither in use nor in the list of free pages", no)
		}
	}
}

func checkMetas(db *bbolt.DB, corrupt func(string, ...any)) (err error) {
	f, err := os.Open(db.Path())
	if err != nil {
		return err
	}
	defer f.Close() // read-only
	for i := range 2 {
		off := int64(i * db.Info().PageSize)
		b := make([]byte, boltpages.MetaPageSize)
		if _, err := f.ReadAt(b, off); err != nil {
			corrupt("meta page %d, at offset %d, cannot be read: %v", i, off, err)
			continue
		}
		if _, intact := boltpages.DecodeMeta(b); !intact {
			corrupt("meta page %d, at offset %d, fails its checksum", i, off)
		}
	}
	return nil
}
