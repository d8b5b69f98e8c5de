package scenario

import (
	"context"
	"io"
	"maps"
	"path"
	"path/filepath"

	"petiole/internal/testkit/simdisk"
	"petiole/node/ops/storagetool"
)

// Backup is a copy of a store.
type Backup struct {
	path string
	// cluster has the small files of that folder. They exist only in memory, where the program's
	// backup does not look.
	cluster simdisk.Image
}

// Backup does what `storage backup` does beside the running program.
func (m *Machine) Backup() (Backup, error) {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	b := Backup{filepath.Join(m.site.T.TempDir(), "backup"), simdisk.Image{}}
	return b, m.socket().ReadImage(ctx, false, func(image io.Reader) error {
		for _, name := range m.Disk.Logs.Names("") {
			if path.Dir(m.Disk.Rel(name)) == "cluster" {
				b.cluster[name] = m.Disk.Logs.Contents(name)
			}
		}
		_, err := storagetool.BackupRunning(ctx, image, b.path, storagetool.BackupOptions{Directory: true})
		return err
	})
}

// Restore does what `storage restore` does, onto a new disk. The program must be down.
func (m *Machine) Restore(b Backup) {
	m.site.T.Helper()
	dir := filepath.Join(m.site.T.TempDir(), "store")
	_, err := storagetool.Restore(context.Background(), b.path, dir, storagetool.RestoreOptions{})
	m.site.Must("restore "+m.Name, err)
	m.install(dir, maps.Clone(b.cluster))
}

// ReplaceDisk installs a disk that has only the image, which may be empty. The program must be down.
func (m *Machine) ReplaceDisk(image simdisk.Image) {
	m.site.T.Helper()
	var err error
	m.Disk, err = m.Disk.Restore(image, m.site.Rand.Uint64())
	m.site.Must("replace the disk of "+m.Name, err)
}
