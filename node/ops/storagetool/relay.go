package storagetool

import (
	"archive/tar"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/klauspost/compress/zstd"
)

// RelayBackup is like [Store.Backup] for the store in dir, but another program reads the store.
// source runs that program, which writes a backup file to the pipe. Its output is not trusted.
func RelayBackup(ctx context.Context, dir, to string, o BackupOptions, source func(pipe io.Writer) error) (*Manifest, error) {
	m := &Manifest{Created: time.Now().UTC().Truncate(time.Second)}
	err := checkDestination(dir, to, o)
	if err == nil {
		err = writeBackup(ctx, to, o, m, 0, func(w backupWriter) error {
			from, pipe := io.Pipe()
			ended := make(chan error, 1)
			go func() {
				ended <- source(pipe)
				_ = pipe.Close()
			}()
			err := copyBackup(ctx, w, m, from)
			sourceFirst := len(ended) > 0 // otherwise it fails only because the pipe closes
			_ = from.Close()
			if failure := <-ended; failure != nil && (sourceFirst || err == nil) {
				return failure
			}
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("back up %s to %s: %w", dir, to, err)
	}
	return m, nil
}

// copyBackup adds the files of a backup file to w, and sets m to its manifest.
func copyBackup(ctx context.Context, w backupWriter, m *Manifest, from io.Reader) error {
	z, err := zstd.NewReader(from, zstd.WithDecoderMaxWindow(maxWindow), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return err
	}
	defer z.Close()
	var files []BackupFile
	read, err := unpack(ctx, &tarReader{z: z, tr: tar.NewReader(z)}, func(name string, size int64, data io.Reader) (string, error) {
		entry, err := addEntry(w, name, size, 0o600, m.Created, data)
		files = append(files, entry)
		return entry.SHA256, err
	})
	if err != nil {
		return err
	}
	*m = read.Manifest
	m.Files = files
	return nil
}
