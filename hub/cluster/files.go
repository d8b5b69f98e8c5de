package cluster

import (
	"errors"
	"io"
	"io/fs"
	"math"
	"path/filepath"

	"petiole/storage/record"
	"petiole/storage/vfs"
)

// fileFormat is that of the cluster's small files, and of a snapshot of the meta state.
var fileFormat = record.Format{Magic: "PTCLUST1", Binary: true}

// files reads and writes the checksummed documents in the node's cluster directory.
type files struct {
	fs     vfs.FS
	dir    string
	onFail func(error)
}

func (f files) read(name string) ([]byte, error) {
	file, err := f.fs.Open(filepath.Join(f.dir, name), false)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return fileFormat.Read(io.NewSectionReader(file, 0, math.MaxInt64))
}

// write replaces a document atomically and durably. Every error is fatal to the node, except a full
// disk or a lack of file descriptors.
func (f files) write(name string, content []byte) error {
	err := vfs.Replace(f.fs, filepath.Join(f.dir, name), vfs.Content(fileFormat.Encode(content)))
	if err != nil && !vfs.IsNoSpace(err) && !vfs.IsNoFiles(err) {
		go f.onFail(err)
	}
	return err
}

func (f files) remove(name string) error {
	switch err := f.fs.Remove(filepath.Join(f.dir, name)); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	return f.fs.SyncDir(f.dir)
}
