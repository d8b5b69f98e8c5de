package main

import (
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// disk measures sequential writes of 512 bytes, each followed by a sync, like a log with one record
// at a time. The file is fully allocated, so only data is written. This is the disk's best case.
type disk struct {
	f   *os.File
	buf []byte
	at  int64
}

const diskFile = 4 << 20

func newDisk(dir string) (*disk, error) {
	f, err := os.Create(filepath.Join(dir, "fdatasync.probe"))
	if err != nil {
		return nil, err
	}
	d := &disk{f: f, buf: make([]byte, 512)}
	_, err = f.Write(make([]byte, diskFile))
	if err == nil {
		err = f.Sync()
	}
	if err != nil {
		d.close()
		return nil, err
	}
	return d, nil
}

func (d *disk) close() {
	name := d.f.Name()
	d.f.Close()
	os.Remove(name)
}

// sync writes and syncs once and returns how long that took.
func (d *disk) sync() (time.Duration, error) {
	start := time.Now()
	if _, err := d.f.WriteAt(d.buf, d.at); err != nil {
		return 0, err
	}
	d.at = (d.at + int64(len(d.buf))) % diskFile
	if err := syscall.Fdatasync(int(d.f.Fd())); err != nil {
		return 0, err
	}
	return time.Since(start), nil
}

// bareSyncs returns how many writes of 512 bytes, each followed by a sync, the disk under dir
// completes per second.
func bareSyncs(dir string, during time.Duration) (float64, error) {
	d, err := newDisk(dir)
	if err != nil {
		return 0, err
	}
	defer d.close()
	n, start := 0, time.Now()
	for ; time.Since(start) < during; n++ {
		if _, err := d.sync(); err != nil {
			return 0, err
		}
	}
	return float64(n) / time.Since(start).Seconds(), nil
}

// probeDisk returns the median duration of a write of 512 bytes and its sync, in microseconds.
func probeDisk(dir string) (float64, error) {
	d, err := newDisk(dir)
	if err != nil {
		return 0, err
	}
	defer d.close()
	var took []float64
	for range 200 {
		t, err := d.sync()
		if err != nil {
			return 0, err
		}
		took = append(took, float64(t)/1e3)
	}
	return median(took), nil
}
