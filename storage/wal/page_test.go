package wal_test

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"petiole/internal/testkit/simfs"
	"petiole/storage/wal"
)

func relaxed(o *wal.Options) { o.SyncInterval, o.SegmentSize = time.Hour, 64<<10 }

// putAll appends and commits records one by one, and adds them to list.
func putAll(t *testing.T, l *wal.Log, list []string, n int) []string {
	t.Helper()
	for range n {
		list = append(list, fmt.Sprintf("reading %d of a hundred bytes %s", len(list), strings.Repeat("x", 73)))
		put(t, l, list[len(list)-1])
		if err := l.Commit(); err != nil {
			t.Fatal(err)
		}
	}
	return list
}

// With a long SyncInterval, records share a page until it is full or synced. All of them survive a
// kill.
func TestPageShared(t *testing.T) {
	disk := simfs.New(1)
	l := open(t, disk, relaxed)
	empty := l.Size()
	grown := func(pages int64) {
		t.Helper()
		if n := l.Size() - empty; n != pages*4096 {
			t.Errorf("the log has grown by %d bytes, want %d pages", n, pages)
		}
	}
	list := putAll(t, l, nil, 30)
	grown(1)
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	list = putAll(t, l, list, 1)
	grown(2) // a synced page is not rewritten
	list = putAll(t, l, list, 35)
	grown(3)
	killed := disk.Kill()
	l.Close()
	l = open(t, killed, relaxed)
	if got := contents(t, l); !slices.Equal(got, list) {
		t.Errorf("%d records after a kill, want %d", len(got), len(list))
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

// Records appended during a sync go to another page. Otherwise the sync could write a partly
// changed page and still report its records as durable.
func TestPageNotSharedWhileSynced(t *testing.T) {
	for seed := range seeds(50) {
		disk := simfs.New(seed)
		l := open(t, disk, relaxed)
		list := putAll(t, l, nil, 10)
		begun, goOn := make(chan struct{}), make(chan struct{})
		disk.SetHook(func(op simfs.Op, name string) error {
			if op == simfs.OpSync && strings.HasSuffix(name, ".wal") {
				close(begun)
				<-goOn
			}
			return nil
		})
		synced := make(chan error)
		go func() { synced <- l.SyncWritten() }()
		<-begun
		disk.SetHook(nil)
		putAll(t, l, list, 10)
		close(goOn)
		if err := <-synced; err != nil {
			t.Fatal(err)
		}
		after := disk.PowerCut()
		l.Close()
		l = open(t, after, relaxed)
		if got := contents(t, l); len(got) < len(list) || !slices.Equal(got[:len(list)], list) {
			t.Fatalf("seed %d: %d records are left of %d that were synced", seed, len(got), len(list))
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// After a snapshot of a copy-on-write file system, rewriting a shared page can have to wait for
// disk space. That wait must not block syncs, because a checkpoint that would free space syncs the
// log first.
func TestPageWaitsForRoom(t *testing.T) {
	disk := simfs.New(1)
	l := open(t, disk, relaxed)
	list := putAll(t, l, nil, 3)
	waits := make(chan struct{}, 1)
	disk.SetHook(func(op simfs.Op, name string) error {
		if op != simfs.OpWrite || !strings.HasSuffix(name, ".wal") {
			return nil
		}
		select {
		case waits <- struct{}{}:
		default:
		}
		return syscall.ENOSPC
	})
	put := make(chan []string)
	go func() { put <- putAll(t, l, list, 1) }()
	<-waits
	synced := make(chan error)
	go func() { synced <- l.SyncWritten() }()
	select {
	case err := <-synced:
		if err != nil || l.Durable() != 3 {
			t.Errorf("%d records are durable (%v)", l.Durable(), err)
		}
	case <-time.After(time.Minute):
		t.Error("a sync waits for room")
	}
	disk.SetHook(nil)
	list = <-put
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if got := contents(t, open(t, disk, relaxed)); !slices.Equal(got, list) {
		t.Errorf("%d records, want %d", len(got), len(list))
	}
}

// If each sync covers one record, that takes a sector as without SyncInterval, and not a page.
func TestPageNotSharedByRareRecords(t *testing.T) {
	l := open(t, simfs.New(1), relaxed)
	for i, c := range []struct{ records, bytes int }{{1, 4096}, {1, 512}, {1, 512}, {30, 3072 + 4096}, {30, 4096}} {
		before := l.Size()
		putAll(t, l, nil, c.records)
		if err := l.Sync(); err != nil {
			t.Fatal(err)
		}
		if got := l.Size() - before; got != int64(c.bytes) {
			t.Errorf("sync %d: %d records take %d bytes, want %d", i, c.records, got, c.bytes)
		}
	}
}
