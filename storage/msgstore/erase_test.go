package msgstore

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"petiole/internal/testkit/unpack"
	"petiole/storage"
)

const secret = "what nobody is to read any more; "

// filesWith returns the files below dir that contain text.
func filesWith(t *testing.T, dir, text string) (names []string) {
	t.Helper()
	if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		if unpack.Contains(b, []byte(text)) {
			names = append(names, filepath.Base(path))
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return names
}

// secrets appends messages of all sizes that contain the secret text, mixed with other messages and
// spread over several checkpoints. It then deletes the messages with the secret.
func secrets(t *testing.T, s *Store, lsn *storage.LSN) (deleted []uint64, rest map[uint64]string) {
	t.Helper()
	next := func() { *lsn++; checkpoint(t, s, *lsn) }
	for _, size := range []int{1, 100, 700, 5000, 60_000, 1 << 20} {
		fillMessages(t, s, 3, 50, "live")
		data := bytes.Repeat([]byte(secret), size/len(secret)+1)
		seq, err := s.Append(storage.Message{Subject: "s", Time: 1, Data: data})
		if err != nil {
			t.Fatal(err)
		}
		deleted = append(deleted, seq)
		for range 3 { // each checkpoint rewrites the file's last pages, which leaves old copies in free pages
			next()
			fillMessages(t, s, 1, 50, "live")
		}
	}
	next()
	rest = map[uint64]string{}
	for seq := s.State().First; seq <= s.State().Last; seq++ {
		rest[seq] = "live"
	}
	for _, seq := range deleted {
		if _, err := s.Remove(seq); err != nil {
			t.Fatal(err)
		}
		delete(rest, seq)
	}
	next()
	return deleted, rest
}

func atOnce(int) error { return nil }

// No page holds any part of an erased message, not even a free page. Other messages are unchanged.
func TestErase(t *testing.T) {
	s := openFast(t, t.TempDir())
	var lsn storage.LSN
	for range 2 {
		deleted, rest := secrets(t, s, &lsn)
		if filesWith(t, s.dir(), secret) == nil {
			t.Fatal("there is nothing to erase")
		}
		if err := s.Erase(append(deleted, s.State().Last), atOnce); err != nil { // also pass the last message, which still exists: Erase must leave it alone
			t.Fatal(err)
		}
		if names := filesWith(t, s.dir(), secret); names != nil {
			t.Fatalf("erased messages are in %v", names)
		}
		holds(t, s, rest)
		if _, err := s.Purge("", 0, 0); err != nil {
			t.Fatal(err)
		}
		lsn++
		checkpoint(t, s, lsn)
	}
	checkedOnDisk(t, s)
}

// A message that is erased after a compaction has copied it must remain in neither the old nor the
// new file, during the compaction and after it.
func TestEraseWhileCompacting(t *testing.T) {
	for at := 1; at < 6; at++ {
		t.Run(fmt.Sprint(at), func(t *testing.T) {
			s := openFast(t, t.TempDir())
			fillMessages(t, s, 1000, 500, "live")
			lsn := storage.LSN(1)
			checkpoint(t, s, lsn)
			seq, err := s.Append(storage.Message{Subject: "s", Time: 1, Data: []byte(secret)})
			if err != nil {
				t.Fatal(err)
			}
			fillMessages(t, s, 1000, 500, "live")
			lsn++
			checkpoint(t, s, lsn)
			steps := 0
			if _, err := s.Compact(t.Context(), CompactOptions{BytesPerSecond: -1, SliceBytes: 200_000, Progress: func(uint64) {
				if steps++; steps == at {
					if _, err := s.Remove(seq); err != nil {
						t.Fatal(err)
					}
					lsn++
					checkpoint(t, s, lsn)
					if err := s.Erase([]uint64{seq}, atOnce); err != nil {
						t.Fatal(err)
					}
				} else if names := filesWith(t, s.dir(), secret); steps > at && names != nil {
					t.Errorf("while a compaction goes on, an erased message is in %v", names)
				}
			}}); err != nil {
				t.Fatal(err)
			}
			if steps < 5 {
				t.Fatalf("%d steps", steps)
			}
			if names := filesWith(t, s.dir(), secret); names != nil {
				t.Errorf("an erased message is in %v", names)
			}
			if st := s.State(); st.Msgs != 2000 {
				t.Errorf("%d messages", st.Msgs)
			}
			checkedOnDisk(t, s)
		})
	}
}
