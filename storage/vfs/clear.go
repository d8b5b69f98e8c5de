package vfs

import (
	"bytes"
	"errors"
	"io"
)

// Clear overwrites the non-zero parts of [from, to) in f with zeros, and reports whether it wrote
// anything. It does not extend the file.
func Clear(f interface {
	io.ReaderAt
	io.WriterAt
}, from, to int64,
) (written bool, err error) {
	buf := make([]byte, min(len(zeros), int(max(to-from, 0))))
	for from < to {
		n, err := f.ReadAt(buf[:min(int64(len(buf)), to-from)], from)
		if err != nil && !errors.Is(err, io.EOF) {
			return written, err
		}
		if n == 0 {
			return written, nil
		}
		if !bytes.Equal(buf[:n], zeros[:n]) {
			written = true
			if _, err := f.WriteAt(zeros[:n], from); err != nil {
				return written, err
			}
		}
		from += int64(n)
	}
	return written, nil
}

var zeros [64 << 10]byte
