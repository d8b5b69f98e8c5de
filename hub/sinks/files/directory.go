// Package files writes a sink's rows into a directory, as gzipped JSON lines:
//
//	DATE/NUMBER-FIRST-LAST.jsonl.gz   rows; the numbers have no holes
//	NUMBER-TIME.event                 gaps and restores, numbered on their own
//	.sink/TOKEN.head                  its name says which position holds
//	.sink/TOKEN.pos                   a position
//	.sink/TOKEN.part, TOKEN.note      rows and events that are not public yet
//	.sink/periods.json                the periods; TOKEN.periods until they are public
//
// A commit is the rename of the head from the old token to the new. Only one writer can succeed in
// that, and a writer that stalls holds no lock. Files get their public names only afterwards, so
// readers never see one that is partial or will be written again.
package files

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/storage/vfs"
)

const (
	fileBytes  = 64 << 20 // before compression
	fileRows   = 100_000  // small rows take more memory than their size says
	privateDir = ".sink"
)

// Options name a directory.
type Options struct {
	Directory string        // must exist, so that a missing mount is an error
	Every     time.Duration // how long a row waits for its file
	Disk      vfs.FS
	Now       func() time.Time
}

// Directory is a [sink.Destination].
type Directory struct {
	options Options
	disk    vfs.FS
	mode    fs.FileMode // of the directory; what the sink creates inherits it
	head    record      // of the last Open or Commit; its files are public
	cache   idCache
}

var _ sink.Destination = (*Directory)(nil)

// New checks the options. It does not touch the disk.
func New(o Options) (*Directory, error) {
	if o.Directory == "" {
		return nil, errors.New("a sink's directory needs a path")
	}
	return &Directory{options: o, disk: o.Disk}, nil
}

// Limits implements [sink.Destination].
func (d *Directory) Limits() sink.Limits {
	return sink.Limits{Rows: fileRows, Bytes: fileBytes, Every: d.options.Every}
}

// Open implements [sink.Destination].
func (d *Directory) Open(context.Context) (p sink.Position, _ []sink.Event, err error) {
	defer explain(&err)
	head, err := d.readHead()
	if err == nil && head.Token == "" {
		head, err = d.createHead()
	}
	if err != nil {
		return p, nil, err
	}
	if err := d.checkNoLaterFiles(head); err != nil {
		return p, nil, err
	}
	if head.Token != d.head.Token {
		d.cache = idCache{} // the directory may be another
	}
	if err := d.complete(head); err != nil {
		return p, nil, err
	}
	return head.Position, d.findMissing(), nil
}

// Peek implements [sink.Destination].
func (d *Directory) Peek(context.Context) (_ sink.Position, err error) {
	defer explain(&err)
	head, err := d.readHead()
	return head.Position, err
}

// Close implements [sink.Destination].
func (d *Directory) Close() { d.cache = idCache{} }

// public returns the path of a name in the directory.
func (d *Directory) public(name string) string {
	return filepath.ToSlash(filepath.Join(d.options.Directory, name))
}

// private returns the path of a name in the subdirectory .sink.
func (d *Directory) private(name string) string { return d.public(privateDir + "/" + name) }

// explain adds the remedy to an error of the file system. It drops the random part of tokens, so that
// each retry has the same error, and the log has it once.
func explain(err *error) {
	if e, ok := errors.AsType[*fs.PathError](*err); ok {
		prefix := strings.TrimSuffix((*err).Error(), e.Err.Error())
		*err = fmt.Errorf("%s%w", anyToken().ReplaceAllString(prefix, "$1-*"), e.Err)
	}
	switch {
	case errors.Is(*err, fs.ErrPermission), errors.Is(*err, syscall.EROFS):
		*err = fmt.Errorf("%w; let the hub's user write there, and under systemd add the directory to ReadWritePaths", *err)
	case vfs.IsNoSpace(*err):
		*err = fmt.Errorf("%w; move old files away, but keep %s", *err, privateDir)
	case errors.Is(*err, syscall.EIO), errors.Is(*err, syscall.ESTALE):
		*err = fmt.Errorf("%w; check the directory's disk or mount", *err)
	}
}
