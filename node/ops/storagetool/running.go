package storagetool

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"strings"
	"time"

	"petiole/storage/image"
	"petiole/storage/msgstore"
	"petiole/storage/wal"
)

// A running program sends an image of its store to the command that makes the backup. The command
// hashes and compresses the files, so that this work does not compete with the program's own. The
// image is a plain tar stream: a manifest without files, and then the files.

// Running is the store of the program that runs in this process.
type Running struct {
	Dir        string
	Log        *wal.Log
	ClusterLog *wal.Log // nil outside a cluster
	// Program, Owner, Damaged and Behind go into the manifest.
	Program, Owner string
	Damaged        bool
	Behind         []string

	free func(dir string) (int64, error) // replaces vfs.OS.Free in tests
}

// Send writes an image of the store to w, for [BackupRunning]. The image has everything that was
// acknowledged before the call. The program does not wait for w.
func (r Running) Send(w io.Writer) error {
	o := image.Options{
		Dir: r.Dir, Logs: map[string]*wal.Log{"wal": r.Log}, Streams: "streams", Free: r.free,
		Database: func(name string) bool { return name == "meta.db" || path.Base(name) == msgstore.FileName },
		Skip:     func(name string, dir bool) bool { return dir && dirLeftOut(name) || !dir && leftOut(name) },
	}
	if r.ClusterLog != nil {
		o.Logs[clusterDir+"/log"] = r.ClusterLog
	}
	m := &Manifest{
		Format: backupFormat, Created: time.Now().UTC().Truncate(time.Second), Program: r.Program, Owner: r.Owner,
		StoreDir: abs(r.Dir), Damaged: r.Damaged, Running: true, Behind: r.Behind,
	}
	img, err := image.Take(o)
	if err != nil {
		return err
	}
	defer img.Close()
	var size int64
	for _, f := range img.Files {
		size += f.Size
	}
	head, err := json.Marshal(imageHead{m, len(img.Files), size})
	if err != nil {
		return err
	}
	tw := tar.NewWriter(w)
	if err := tw.WriteHeader(&tar.Header{Name: manifestName, Size: int64(len(head))}); err != nil {
		return err
	}
	if _, err := tw.Write(head); err != nil {
		return err
	}
	for _, f := range img.Files {
		if err := tw.WriteHeader(&tar.Header{Name: storePrefix + f.Name, Size: f.Size, Mode: int64(f.Mode)}); err != nil {
			return err
		}
		if err := img.Copy(tw, f); err != nil {
			return err
		}
	}
	return tw.Close()
}

// imageHead is the first entry of an image.
type imageHead struct {
	Manifest *Manifest `json:"manifest"`
	Files    int       `json:"files"` // the number of files that follow
	Bytes    int64     `json:"bytes"` // their total size
}

// BackupRunning is like [Store.Backup] for the image that [Running.Send] has written to from. It
// does not verify the store; Restore does.
func BackupRunning(ctx context.Context, from io.Reader, to string, o BackupOptions) (*Manifest, error) {
	tr := tar.NewReader(from)
	var head imageHead
	if _, err := tr.Next(); err != nil {
		return nil, err
	}
	if err := json.NewDecoder(tr).Decode(&head); err != nil {
		return nil, err
	}
	m := head.Manifest
	if m == nil || m.Format != backupFormat {
		return nil, errors.New("the running program makes backups of another format: use the same version for this command")
	}
	err := checkDestination(m.StoreDir, to, o)
	if err == nil {
		err = writeBackup(ctx, to, o, m, head.Bytes, func(w backupWriter) error { return copyImage(w, m, tr, head.Files) })
	}
	if err != nil {
		return nil, fmt.Errorf("back up %s to %s: %w", m.StoreDir, to, err)
	}
	return m, nil
}

// copyImage adds the next n files of tr to the backup.
func copyImage(w backupWriter, m *Manifest, tr *tar.Reader, n int) error {
	for range n {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			return io.ErrUnexpectedEOF
		} else if err != nil {
			return err
		}
		name, ok := strings.CutPrefix(h.Name, storePrefix)
		if !ok || !filepath.IsLocal(filepath.FromSlash(name)) {
			return fmt.Errorf("the program sent a file %q", h.Name)
		}
		entry, err := addEntry(w, name, h.Size, h.FileInfo().Mode().Perm(), m.Created, tr)
		if err != nil {
			return err
		}
		m.Files = append(m.Files, entry)
	}
	return nil
}
