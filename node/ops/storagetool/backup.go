package storagetool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"petiole/sync/auth"
)

// Errors of backup and restore. They are wrapped with the operation and its paths.
var (
	// ErrExists says that the destination already exists or is not empty.
	ErrExists = errors.New("there is something already")
	// ErrNotBackup says that a file or directory is no backup that this
	// program version can read.
	ErrNotBackup = errors.New("not a backup made by `storage backup`")
	// ErrNoBackup says that the backup's path does not exist.
	ErrNoBackup = errors.New("there is no backup")
	// ErrOtherProgram says that the backup is from a hub and the target is an edge, or the reverse.
	ErrOtherProgram = errors.New("the backup is of another program's store")
	// ErrBadBackup says that a backup is not what was written: damaged, cut
	// short, or changed.
	ErrBadBackup = errors.New("the backup is damaged")
	// ErrDamaged says that the store to back up, or the store contained in a backup, is damaged.
	ErrDamaged = errors.New("the store is damaged")
)

// BackupOptions tune Backup.
type BackupOptions struct {
	// Directory makes the backup a directory instead of one file.
	Directory bool
	// Output, if set, gets the file, and the destination's name serves only for messages.
	Output io.Writer
	// OutputFile describes the file behind Output, if there is one.
	OutputFile fs.FileInfo
	// Damaged allows copying a damaged store as it is.
	Damaged bool
	// Program is the version of the program, for the manifest.
	Program string
	// Owner names the program that the store belongs to, "edge" or "hub". Backup uses this value
	// only if the store's files do not reveal the program.
	Owner string
	// Progress follows the copying.
	Progress Progress
}

// Backup copies the store to the path to, which must not exist. The backup appears there only when
// it is complete and durable. Backup first verifies the whole store, and refuses a damaged one with
// ErrDamaged unless o.Damaged is set.
//
// Spare log segments, releases and quarantined files are left out. The device key is included, so the backup
// allows impersonating the edge.
func (s *Store) Backup(ctx context.Context, to string, o BackupOptions) (*Manifest, error) {
	fail := func(err error) (*Manifest, error) { return nil, fmt.Errorf("back up %s to %s: %w", s.dir, to, err) }
	if err := checkDestination(s.dir, to, o); err != nil {
		return fail(err)
	}
	r, err := s.Verify()
	if err != nil {
		return fail(err)
	}
	if len(r.Damage) > 0 && !o.Damaged {
		d, more := r.Damage[0], ""
		if n := len(r.Damage) - 1; n > 0 {
			more = fmt.Sprintf(" (and %d more: %s tells of all)", n, s.command("verify"))
		}
		return fail(fmt.Errorf("%w: %s: %s%s; %s", ErrDamaged, d.File, d.Problem, more, d.Remedy))
	}
	files, size, err := s.backupFiles()
	if err != nil {
		return fail(err)
	}
	m := &Manifest{
		Format: backupFormat, Created: time.Now().UTC().Truncate(time.Second), Program: o.Program, Owner: o.Owner,
		StoreDir: abs(s.dir), Damaged: len(r.Damage) > 0, Files: []BackupFile{},
	}
	if slices.Contains(files, deviceKey) {
		m.Owner = "edge" // the store has a device key file, which only an edge creates
	}
	if err := writeBackup(ctx, to, o, m, size, func(w backupWriter) error { return s.copyFiles(w, m, files) }); err != nil {
		return fail(err)
	}
	return m, nil
}

// deviceKey is the name of the file with an edge's key.
const deviceKey = auth.DeviceFile
