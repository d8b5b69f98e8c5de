package msgstore

import (
	"fmt"
	"testing"

	"petiole/storage"
)

// Messages of all sizes lie between others, and none of them is named.
func TestEraseAllRemoved(t *testing.T) {
	s := openFast(t, t.TempDir())
	var lsn storage.LSN
	erase := func(text string, rest map[uint64]string) {
		t.Helper()
		if filesWith(t, s.dir(), text) == nil {
			t.Fatal("there is nothing to erase")
		}
		noError(t, s.Erase([]uint64{AllRemoved}, atOnce))
		if names := filesWith(t, s.dir(), text); names != nil {
			t.Fatalf("removed messages are in %v", names)
		}
		holds(t, s, rest)
	}
	for range 2 {
		_, rest := secrets(t, s, &lsn)
		erase(secret, rest)
		_, err := s.Purge("", 0, 0)
		noError(t, err)
		lsn++
		checkpoint(t, s, lsn)
		erase("live", map[uint64]string{})
	}
	checkedOnDisk(t, s)
}

// The search reads the chunks at the front and at holes, and no others.
func TestEraseAllRemovedReadsNoWholeStream(t *testing.T) {
	for name, removed := range map[string]uint64{"the front": 1, "a hole": 10_000} {
		t.Run(name, func(t *testing.T) {
			s := openFast(t, t.TempDir())
			for seq := uint64(1); seq <= 20_000; seq++ {
				data := fmt.Appendf(nil, "%400s message %d;", "", seq)
				_, err := s.Append(storage.Message{Subject: "s", Time: 1, Data: data})
				noError(t, err)
			}
			checkpoint(t, s, 1)
			_, err := s.Remove(removed)
			noError(t, err)
			checkpoint(t, s, 2)
			read := 0
			noError(t, s.Erase([]uint64{AllRemoved}, func(n int) error { read += n; return nil }))
			if names := filesWith(t, s.dir(), fmt.Sprintf("message %d;", removed)); names != nil || read > 128<<10 {
				t.Errorf("it has read %d bytes of 8 MB, and the message is in %v", read, names)
			}
		})
	}
}

// A compaction has copied a message before its removal, so its new file must lose it too.
func TestEraseAllRemovedWhileCompacting(t *testing.T) {
	for at := 1; at < 6; at++ {
		s := openFast(t, t.TempDir())
		fillMessages(t, s, 1000, 500, "live")
		seq, err := s.Append(storage.Message{Subject: "s", Time: 1, Data: []byte(secret)})
		noError(t, err)
		fillMessages(t, s, 1000, 500, "live")
		checkpoint(t, s, 1)
		steps := 0
		_, err = s.Compact(t.Context(), CompactOptions{BytesPerSecond: -1, SliceBytes: 200_000, Progress: func(uint64) {
			if steps++; steps == at {
				_, err := s.Remove(seq)
				noError(t, err)
				checkpoint(t, s, 2)
				noError(t, s.Erase([]uint64{AllRemoved}, atOnce))
			}
		}})
		noError(t, err)
		if names := filesWith(t, s.dir(), secret); names != nil || s.State().Msgs != 2000 {
			t.Errorf("after step %d: %d messages, and the removed one is in %v", at, s.State().Msgs, names)
		}
		checkedOnDisk(t, s)
	}
}
