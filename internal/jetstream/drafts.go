package jetstream

import (
	"errors"
	"sync"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/filestore"
	"petiole/storage"
)

// draft is a new stream's file that has not been synced yet; see msgstore.Options.Draft.
type draft struct {
	id   catalog.ID
	file *filestore.Store
}

// drafts collects the files of new streams that have not been synced yet. They are installed
// (synced and given their final names) together, before the saved catalog lists their streams.
// Durability does not depend on this: the log keeps a stream's records from its creation until its
// first checkpoint, which also installs the file.
type drafts struct {
	mu   sync.Mutex
	list []draft
}

func (ds *drafts) add(d draft) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	ds.list = append(ds.list, d)
}

func (ds *drafts) take() []draft {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	list := ds.list
	ds.list = nil
	return list
}

// install calls first for each new, unsynced file and then makes the file permanent. If disk space
// or descriptors are lacking, the file is kept for the next call and no error is returned: the
// catalog must still be saved, or deletions could not free space. A returned error is fatal.
func (ds *drafts) install(first func(draft) error) error {
	list := ds.take()
	return syncTogether(syncsAtOnce, len(list), func(i int) error {
		if err := first(list[i]); err != nil {
			return err
		}
		err := list[i].file.Install()
		if errors.Is(err, storage.ErrFailed) {
			return err
		}
		if err != nil {
			ds.add(list[i])
		}
		return nil
	})
}
