package boltfile

import (
	"errors"
	"io/fs"
	"os"
)

// Refresh ensures that later reads of the file at path return what is on the disk. It is for files
// that another process left. A killed process has not synced its last writes. After a failed sync,
// the kernel marks the written pages clean and serves them for as long as they are cached. So
// Refresh syncs the file, and drops its pages from the page cache where the system supports that.
// The file must not be mapped. A missing file is ignored.
func Refresh(path string) error {
	return do(OpRefresh, path, "", func() error {
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if err = SyncFailed(path, f.Sync()); err == nil {
			err = dropCache(f)
		}
		return errors.Join(err, f.Close())
	})
}
