package scenario

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing/synctest"

	"petiole/internal/testkit/simdisk"
)

// Snapshot copies the disk as a kill would leave it, for [Machine.ReplaceDisk]. The program may run.
func (m *Machine) Snapshot() simdisk.Image {
	m.site.T.Helper()
	synctest.Wait()
	image, err := m.Disk.Image()
	m.site.Must("copy the disk of "+m.Name, err)
	delete(image, filepath.Join(m.Disk.Dir, "ballast")) // the next start recreates the disk reserve
	return image
}

// EditStore calls edit with the store as a real directory, which the commands `storage ...` need. It
// then installs the result. The program must be down.
func (m *Machine) EditStore(edit func(dir string)) {
	m.site.T.Helper()
	dir := m.site.T.TempDir()
	for name, content := range m.Snapshot() {
		if path := filepath.Join(dir, m.Disk.Rel(name)); content != nil {
			m.site.Must("copy the store", errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content, 0o600)))
		}
	}
	edit(dir)
	m.install(dir, simdisk.Image{})
}

// install replaces the disk with one that has the image, to which it adds the store in dir.
func (m *Machine) install(dir string, image simdisk.Image) {
	m.site.T.Helper()
	store := os.DirFS(dir)
	m.site.Must("read the store", fs.WalkDir(store, ".", func(name string, e fs.DirEntry, err error) error {
		var content []byte
		if err == nil && !e.IsDir() {
			content, err = fs.ReadFile(store, name)
		}
		image[filepath.Join(m.Disk.Dir, name)] = content
		return err
	}))
	m.ReplaceDisk(image)
}
