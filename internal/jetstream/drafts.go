package jetstream

import (
	"errors"
	"sync"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/filestore"
	"petiole/storage"
)

// draft is the file of a new stream, not synced yet; see msgstore.Options.Draft.
type draft struct {
	id   catalog.ID
	file *filestore.Store
}

// drafts collects new files, which are installed together before the catalog lists their streams.
// Durability does not depend on that: a stream holds the log from its creation to its first
// checkpoint, which installs the file too.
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

// install installs all drafts, each after a call of first. A draft that lacks room or descriptors
// waits for the next call, because deletions need the catalog to be saved. The error is fatal.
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
