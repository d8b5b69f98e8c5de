package repair

import (
	"errors"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/filestore"
)

// ErrBusy means that a repair still uses the files to be removed. The repair wakes the housekeeper
// when it ends.
var ErrBusy = errors.New("the files of the stream are being repaired")

// Files returns the files of a stream that is deleted while it is offline.
func (r *Repairs) Files(d *Stream) catalog.Files { return files{r, d} }

type files struct {
	r *Repairs
	d *Stream
}

func (f files) Close() error { return f.d.Close() }

// Destroy removes the files. It returns ErrBusy instead of waiting for a running repair.
func (f files) Destroy() error {
	if !f.d.repairing.TryLock() {
		return ErrBusy
	}
	defer f.d.repairing.Unlock()
	_ = f.d.close() // the contents are discarded
	return filestore.RemoveDir(f.r.o.Dir.FS, f.r.o.Dir.Stream(f.d.Group()))
}
