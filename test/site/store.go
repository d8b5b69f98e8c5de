package site

import (
	"context"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"petiole/internal/ops/storagetool"
	"petiole/internal/testkit/simdisk"
)

// Backup does what `storage backup` does beside the running program, and returns the backup's path.
func (m *Machine) Backup() (path string, _ error) {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	path = filepath.Join(m.site.T.TempDir(), "backup")
	return path, m.socket().ReadImage(ctx, false, func(image io.Reader) error {
		_, err := storagetool.BackupRunning(ctx, image, path, storagetool.BackupOptions{Directory: true})
		return err
	})
}

// Restore does what `storage restore` does, onto a new disk. The program must be down.
func (m *Machine) Restore(backup string) {
	m.site.T.Helper()
	dir := filepath.Join(m.site.T.TempDir(), "store")
	_, err := storagetool.Restore(context.Background(), backup, dir, storagetool.RestoreOptions{})
	m.site.Must("restore "+m.Name, err)
	image, restored := simdisk.Image{}, os.DirFS(dir)
	m.site.Must("read the restored store", fs.WalkDir(restored, ".", func(name string, e fs.DirEntry, err error) error {
		var content []byte
		if err == nil && !e.IsDir() {
			content, err = fs.ReadFile(restored, name)
		}
		image[filepath.Join(m.Disk.Dir, name)] = content
		return err
	}))
	m.ReplaceDisk(image)
}

// ReplaceDisk installs a disk that has only the image, which may be empty. The program must be down.
func (m *Machine) ReplaceDisk(image simdisk.Image) {
	m.site.T.Helper()
	var err error
	m.Disk, err = m.Disk.Restore(image, m.site.Rand.Uint64())
	m.site.Must("replace the disk of "+m.Name, err)
}
