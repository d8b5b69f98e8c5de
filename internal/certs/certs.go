// Package certs keeps certificates as their files have them: whoever renews them replaces the
// files, and need not tell the program.
package certs

import (
	"crypto/tls"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"
)

// checkInterval is how often files are looked at, at most; nobody asks while nobody connects.
const checkInterval = 5 * time.Second

// File is a certificate with its key. All methods may be called from any goroutine.
type File struct {
	cert, key string
	changed   func(error)

	mu      sync.Mutex
	pair    tls.Certificate
	stamps  [2]fs.FileInfo // of the files, when they were read last
	checked time.Time
}

// Load reads two PEM files. Whenever they have changed later, changed hears of it, if it is not
// nil: with an error if they cannot be used, and what was there before still is.
func Load(cert, key string, changed func(error)) (*File, error) {
	f := &File{cert: cert, key: key, changed: changed, checked: time.Now()}
	f.stamps = f.stat()
	var err error
	if f.pair, err = tls.LoadX509KeyPair(cert, key); err != nil {
		return nil, fmt.Errorf("load %s and %s: %w", cert, key, err)
	}
	return f, nil
}

// Get returns the certificate.
func (f *File) Get() *tls.Certificate {
	pair, news, err := f.refresh()
	if news && f.changed != nil {
		f.changed(err)
	}
	return &pair
}

// refresh reads the files if they have changed; news says that they have.
func (f *File) refresh() (pair tls.Certificate, news bool, err error) {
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
	if err != nil { // perhaps only one of the two is there yet
		return f.pair, true, fmt.Errorf("%s and %s have changed, and are no certificate with its key: %w; the one that was there before is used", f.cert, f.key, err)
	}
	f.pair = next
	return f.pair, true, nil
}

func (f *File) stat() (s [2]fs.FileInfo) {
	s[0], _ = os.Stat(f.cert) // what is missing is told by whoever reads it
	s[1], _ = os.Stat(f.key)
	return s
}

func same(a, b fs.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size()
}

// Forget has the files looked at by the next Get, however short ago they were.
func (f *File) Forget() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.checked = time.Time{}
}
