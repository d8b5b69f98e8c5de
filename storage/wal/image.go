package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"petiole/storage/vfs"
)

// imageWait limits how long Image waits for the log's writer, which may itself wait for disk space.
const imageWait = 5 * time.Second

// SegmentImage reads a segment as it was when [Log.Image] returned it. The log does not reuse the
// segment's file until Close, but Trim may remove its name.
type SegmentImage struct {
	Path string
	Size int64

	log    *Log
	seg    *segment
	file   vfs.File
	closed sync.Once
	// The active segment changes in its header, in its last page and after that page. So these
	// fields hold copies of the first two. They are nil for a sealed segment.
	head, tail []byte
	tailAt     int64
}

// Image returns the log's segments between two writes, oldest first. They have every record that
// was written by then. The caller must close each of them.
func (l *Log) Image() (list []*SegmentImage, err error) {
	if waitErr := l.betweenWrites(func() { list, err = l.image() }); waitErr != nil {
		err = waitErr
	}
	if err != nil {
		for _, m := range list {
			_ = m.Close() // keep the first error
		}
		return nil, fmt.Errorf("read the log in %s: %w", l.o.Dir, err)
	}
	return list, nil
}

// betweenWrites calls fn with mu held, while the log has no writer. A busy log may pass from one
// write to the next without releasing mu, so the writer itself may call fn.
func (l *Log) betweenWrites(fn func()) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	done, late := false, false
	timer := time.AfterFunc(imageWait, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		late = true
		l.free.Broadcast()
	})
	defer timer.Stop()
	for !done {
		switch err := l.usable(); {
		case err != nil:
			return err
		case !l.writing:
			fn()
			return nil
		case late:
			return fmt.Errorf("a write has not ended for %s: check the disk and its free space", imageWait)
		}
		l.afterWrite = func() { fn(); done = true }
		l.free.Wait()
		l.afterWrite = nil
	}
	return nil
}

// image does the work of Image. The caller holds mu, and closes the segments after an error.
func (l *Log) image() (list []*SegmentImage, err error) {
	// Open the newest segment first. A running Trim removes the oldest first, so no gap can arise.
	for i, s := range slices.Backward(l.segs) {
		f, err := l.o.FS.Open(s.path, false)
		if errors.Is(err, fs.ErrNotExist) && i == 0 && s != l.active && s.next <= l.trimBelow {
			break
		} else if err != nil {
			return list, err
		}
		s.images++
		m := &SegmentImage{Path: s.path, Size: s.size, log: l, seg: s, file: f}
		list = append([]*SegmentImage{m}, list...)
		if s != l.active || s.sealed {
			continue
		}
		m.head, m.tailAt = make([]byte, segmentHeaderSize), (s.pos-1)/pageSize*pageSize
		m.tail = make([]byte, min(pageSize, s.size-m.tailAt))
		if _, err := f.ReadAt(m.head, 0); err != nil {
			return list, err
		}
		if _, err := f.ReadAt(m.tail, m.tailAt); err != nil {
			return list, err
		}
	}
	return list, nil
}

// ReadAt implements io.ReaderAt for ranges below Size.
func (m *SegmentImage) ReadAt(b []byte, off int64) (int, error) {
	if m.head == nil {
		return m.file.ReadAt(b, off)
	}
	clear(b)
	if off < m.tailAt {
		if n, err := m.file.ReadAt(b[:min(int64(len(b)), m.tailAt-off)], off); err != nil {
			return n, err
		}
	}
	overlay(b, off, m.head, 0)
	overlay(b, off, m.tail, m.tailAt)
	return len(b), nil
}

// overlay copies the bytes that two ranges of a file share from src to dst.
func overlay(dst []byte, dstAt int64, src []byte, srcAt int64) {
	if from := max(dstAt, srcAt); from < min(dstAt+int64(len(dst)), srcAt+int64(len(src))) {
		copy(dst[from-dstAt:], src[from-srcAt:])
	}
}

// Close lets the log reuse the segment's file. It may be called more than once.
func (m *SegmentImage) Close() (err error) {
	m.closed.Do(func() {
		err = m.file.Close()
		m.log.mu.Lock()
		defer m.log.mu.Unlock()
		m.seg.images--
	})
	return err
}
