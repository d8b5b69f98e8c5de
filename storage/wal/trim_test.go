package wal_test

import (
	"testing"

	"petiole/internal/testkit/simfs"
	"petiole/storage"
	"petiole/storage/wal"
)

// Trim must keep a segment that is completed while the OnTrim callback runs. The log's user was
// told that the log still has that segment's records, and would consider them lost after a crash.
func TestTrimDuringRollover(t *testing.T) {
	disk := simfs.New(1)
	var l *wal.Log
	var told storage.LSN
	seal := func() error { return l.Seal(l.Written()) }
	l = open(t, disk, func(o *wal.Options) {
		o.OnTrim = func(next storage.LSN) error {
			told = next
			return seal()
		}
	})
	put(t, l, "first")
	if err := seal(); err != nil {
		t.Fatal(err)
	}
	last := put(t, l, "second")
	if err := l.Trim(last + 1); err != nil {
		t.Fatal(err)
	}
	if told < last || l.Oldest() != told {
		t.Errorf("the log begins at %d, OnTrim was told %d", l.Oldest(), told)
	}

	after := open(t, disk.PowerCut(), func(o *wal.Options) { o.OnTrim = func(storage.LSN) error { return nil } })
	after.Expect(told)
	if err := after.Replay(func(wal.Record) error { return nil }); err != nil {
		t.Errorf("after a power cut: %v", err)
	}
}
