package simbolt

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"petiole/storage/internal/boltfile"
)

// Synced records that a directory was synced without going through boltfile. Subdirectories that
// were removed from it then stay removed after a power cut. Do not call Synced between renaming a
// directory and reporting that rename with Moved.
func (d *Disk) Synced(dir string) {
	tap{}.Done(boltfile.OpSyncDir, dir, "")
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.off {
		return
	}
	const separator = string(filepath.Separator)
	for _, name := range slices.Concat(sorted(d.names), sorted(d.kept)) {
		rest, below := strings.CutPrefix(name, dir+separator)
		if sub, _, nested := strings.Cut(rest, separator); below && nested {
			if _, err := os.Stat(filepath.Join(dir, sub)); err != nil {
				delete(d.names, name)
				delete(d.kept, name)
				delete(d.ops, filepath.Dir(name))
			}
		}
	}
}

// Damaged records that a test has changed or removed a file after PowerCut. The change is durable.
func (d *Disk) Damaged(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	f := d.names[name]
	if f == nil {
		return nil
	}
	im, err := d.capture(name, f.cur, false)
	if errors.Is(err, fs.ErrNotExist) {
		delete(d.names, name)
		delete(d.kept, name)
		return nil
	}
	if err == nil {
		f.cur, f.durable = im, im
	}
	return err
}

// Restore writes a file without going through boltfile, as if restored from a disk image. The file
// is durable at once.
func (d *Disk) Restore(name string, contents []byte) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := os.WriteFile(name, contents, 0o600); err != nil {
		return err
	}
	im, err := d.capture(name, nil, false)
	if err == nil {
		d.names[name] = &file{durable: im, cur: im}
		d.kept[name] = d.names[name]
	}
	return err
}
