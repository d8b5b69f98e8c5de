package jetstream

import (
	"errors"
	"fmt"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/metadb"
)

// A stream's contents may need a newer store format than its configuration. The meta database then has a mark of that
// format, until the stream's files are gone.

var markBuckets = [...]string{catalog.CompressedBucket, catalog.NestedBucket}

// markNested raises the store's format for a record with nested origins.
func (s *Stream) markNested() error {
	if s.replica.Memory || s.nested.Load() {
		return nil
	}
	dir := catalog.GroupDir(s.replica.Group)
	_, err := s.env.meta.Get(catalog.NestedBucket, dir)
	if err != nil {
		err = s.env.meta.Put(catalog.NestedBucket, metadb.KV{Key: dir, Value: []byte{}, Version: metadb.VersionSite})
	}
	if space.IsFull(err) {
		return fmt.Errorf("%w: %w", api.ErrInsufficientResources, err)
	}
	s.nested.Store(err == nil)
	return err
}

// unmark removes the marks of a stream whose files are gone. It returns only fatal errors:
// after any other, the next start tries again.
func (res *resources) unmark(g storage.GroupID) error {
	for _, bucket := range markBuckets {
		if _, err := res.meta.Get(bucket, catalog.GroupDir(g)); errors.Is(err, storage.ErrNotFound) {
			continue
		}
		if err := res.meta.Put(bucket, metadb.KV{Key: catalog.GroupDir(g)}); errors.Is(err, storage.ErrFailed) {
			return err
		}
	}
	return nil
}

// unmarkDeleted removes the marks of streams that no longer exist. It returns only fatal errors.
func (res *resources) unmarkDeleted() error {
	for _, bucket := range markBuckets {
		err := res.meta.ForEachIntact(bucket, "", func(dir string, _ []byte) error {
			if g := catalog.ParseGroupDir(dir); !res.catalog.Knows(uint64(g)) {
				return res.unmark(g)
			}
			return nil
		}, func(string, error) {}) // the stream replaces a damaged mark when it needs one
		if errors.Is(err, storage.ErrFailed) {
			return err
		}
	}
	return nil
}
