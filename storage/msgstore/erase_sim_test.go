package msgstore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"petiole/internal/testkit/effort"
	"petiole/storage"
	"petiole/storage/internal/boltpages"
)

// The test simulates a killed process by copying the store's files at many points while the store
// erases messages and does other work. Each copy must match the last checkpoint. A copy whose
// newest meta page is destroyed may match the checkpoint before that instead.
func TestEraseKilled(t *testing.T) {
	n := effort.Pick(1, 2)
	if s, err := strconv.Atoi(os.Getenv("ERASE_SEEDS")); err == nil {
		n = s
	}
	for seed := range n {
		t.Run(strconv.Itoa(seed), func(t *testing.T) { eraseKilled(t, uint64(seed)) })
	}
}

func eraseKilled(t *testing.T, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 1))
	s := openFast(t, t.TempDir())
	now, disk, before := map[uint64]string{}, map[uint64]string{}, map[uint64]string{}
	var gone, erasable, erased []uint64
	erase := func(pace func(int) error) {
		t.Helper()
		slices.Sort(erasable)
		seqs := erasable
		erasable, erased = nil, append(erased, seqs...)
		if err := s.Erase(seqs, pace); err != nil {
			t.Fatal(err)
		}
	}
	lsn := storage.LSN(0)
	look := func() {
		t.Helper()
		for _, older := range []bool{false, true} {
			dir := t.TempDir()
			if err := os.CopyFS(dir, os.DirFS(s.dir())); err != nil {
				t.Fatal(err)
			}
			if older {
				loseMeta(t, dir)
			}
			c, err := Open(dir, Options{Log: quiet(), noSync: true})
			if err != nil {
				t.Fatalf("older %t: %v", older, err)
			}
			got := map[uint64]string{}
			if err := c.Range(0, func(m storage.Message) bool { got[m.Seq] = "live"; return true }); err != nil {
				t.Fatalf("older %t: %v", older, err)
			}
			if !maps.Equal(got, disk) && (!older || !maps.Equal(got, before)) {
				t.Fatalf("older %t: %d messages, want %d or %d", older, len(got), len(disk), len(before))
			}
			holds(t, c, got)
			if older {
				err = c.Close()
			} else {
				checkedOnDisk(t, c)
			}
			if err := errors.Join(err, os.RemoveAll(dir)); err != nil {
				t.Fatal(err)
			}
		}
	}
	work := func() {
		for range rng.IntN(30) {
			if rng.IntN(3) == 0 && len(now) > 1 {
				seqs := slices.Sorted(maps.Keys(now))
				seq := seqs[rng.IntN(len(seqs))]
				if _, err := s.Remove(seq); err != nil {
					t.Fatal(err)
				}
				delete(now, seq)
				if rng.IntN(2) == 0 {
					gone = append(gone, seq)
				}
				continue
			}
			fillMessages(t, s, 1, rng.IntN(1<<rng.IntN(19)), "live")
			now[s.State().Last] = "live"
		}
		if rng.IntN(2) == 0 {
			lsn++
			checkpoint(t, s, lsn)
			before, disk = disk, maps.Clone(now)
			erasable, gone = append(erasable, gone...), nil
		}
	}
	for range 2 { // checkpoint twice, so that each of the new file's two meta pages refers to a checkpoint
		lsn++
		checkpoint(t, s, lsn)
	}
	for range 12 {
		work()
		switch rng.IntN(5) {
		case 0:
			if _, err := s.Compact(context.Background(), CompactOptions{BytesPerSecond: -1, SliceBytes: 200_000, Progress: func(uint64) {
				if rng.IntN(3) == 0 {
					work()
				}
				if rng.IntN(3) == 0 {
					erase(func(int) error { work(); return nil })
				}
			}}); err != nil && !errors.Is(err, ErrPostponed) {
				t.Fatal(err)
			}
		case 1, 2, 3:
			erase(func(int) error { look(); work(); return nil })
		}
		look()
		for _, seq := range erased {
			if names := filesWith(t, s.dir(), fmt.Sprintf("live %d ", seq)); names != nil {
				t.Fatalf("erased message %d is in %v", seq, names)
			}
		}
	}
	holds(t, s, now)
	checkedOnDisk(t, s)
}

// loseMeta damages the newest meta page of the store in dir, and removes the high-water mark that
// would reveal the loss.
func loseMeta(t *testing.T, dir string) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(dir, FileName), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	fi, err := f.Stat()
	if err != nil {
		t.Fatal(err)
	}
	p := boltpages.Open(f, fi.Size())
	m := p.Metas()[0]
	_, err = f.WriteAt([]byte("lost"), int64(m.Page)*int64(p.PageSize())+16)
	if err := errors.Join(err, f.Close(), os.Remove(filepath.Join(dir, HighWaterFile))); err != nil {
		t.Fatal(err)
	}
}
