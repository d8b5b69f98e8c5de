package jetstream

import (
	"errors"
	"sync"

	"petiole/internal/jetstream/filestore"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
)

// draft is a new stream's file that has not been synced yet; see msgstore.Options.Draft.
type draft struct {
	id   accounts.StreamID
	file *filestore.Store
}

// drafts collects the files of new streams that have not been synced yet. These files are installed
// (synced and given their final names) together, before the catalog is saved with their streams.
// Messages are durable even before that: the log keeps a stream's records from its creation until
// its first checkpoint, which also installs the file.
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

// install makes each new, unsynced file permanent, after passing it to the callback first. If disk
// space or descriptors are lacking, install keeps the file for its next call and returns no error:
// the caller must still save the catalog, or deletions could not free space. A returned error is
// fatal.
func (ds *drafts) install(atOnce int, first func(draft) error) error {
	list := ds.take()
	return syncTogether(atOnce, len(list), func(i int) error {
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
