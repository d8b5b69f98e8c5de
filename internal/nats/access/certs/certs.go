// Package certs reloads TLS certificates when their files change, so that a renewal needs no signal
// to the program.
package certs

import (
	"crypto/tls"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"
)

// checkInterval is the minimum time between checks of the files. Only Get triggers a check, so an
// idle server makes none.
const checkInterval = 5 * time.Second

// File is a certificate and its key, loaded from files. It is safe for concurrent use.
type File struct {
	cert, key string
	changed   func(error)

	mu      sync.Mutex
	pair    tls.Certificate
	stamps  [2]fs.FileInfo // state of the two files when they were last read
	checked time.Time
}

// Load reads a certificate and its key from PEM files. If changed is not nil, it is called after
// each later change of the files. It receives an error if the new files are unusable; the previous
// certificate then stays in use.
func Load(cert, key string, changed func(error)) (*File, error) {
	f := &File{cert: cert, key: key, changed: changed, checked: time.Now()}
	f.stamps = f.stat()
	var err error
	if f.pair, err = tls.LoadX509KeyPair(cert, key); err != nil {
		return nil, fmt.Errorf("load %s and %s: %w", cert, key, err)
	}
	return f, nil
}

// Get returns the current certificate.
func (f *File) Get() *tls.Certificate {
	pair, changed, err := f.refresh()
	if changed && f.changed != nil {
		f.changed(err)
	}
	return &pair
}

// refresh rereads the files if they have changed, and reports whether they had.
func (f *File) refresh() (pair tls.Certificate, changed bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.checked).Abs() < checkInterval {
		return f.pair, false, nil
	}
	f.checked = time.Now()
	now := f.stat()
	if same(now[0], f.stamps[0]) && same(now[1], f.stamps[1]) {
		return f.pair, false, nil
	}
	f.stamps = now
	next, err := tls.LoadX509KeyPair(f.cert, f.key)
	if err != nil { // perhaps only one of certificate and key has been replaced so far
		return f.pair, true, fmt.Errorf("%s and %s have changed, but are not a matching certificate and key: %w; the previous certificate stays in use", f.cert, f.key, err)
	}
	f.pair = next
	return f.pair, true, nil
}

func (f *File) stat() (s [2]fs.FileInfo) {
	s[0], _ = os.Stat(f.cert) // ignore the error: loading the file reports it
	s[1], _ = os.Stat(f.key)
	return s
}

func same(a, b fs.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size()
}

// Forget makes the next Get check the files, however recent the last check was.
func (f *File) Forget() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.checked = time.Time{}
}
