package storagetool

import (
	"os"
	"path/filepath"
	"testing"

	"petiole/internal/compat/natsformat"
)

func TestImportNoticesTornBatchesAndClocks(t *testing.T) {
	from, _ := natsFixture(t, "2.15.2", "stopped", "JOBS")
	store := must(openNATSStore(from))
	s := must(store.open(store.streams[0]))
	defer s.Close()
	const batched = "NATS/1.0\r\nNats-Batch-Id: b\r\n"
	last := s.Stream().State.LastSeq
	for i, c := range []struct {
		seq    uint64
		header string
		torn   bool
	}{
		{last, batched, false}, // no batch is staged yet
		{last, batched, true},
		{last, batched + "Nats-Batch-Commit: 1\r\n", false},
		{last - 1, batched, false}, // the batch's end was deleted
	} {
		if s.noteBatch(&natsformat.Message{Sequence: c.seq, Header: []byte(c.header + "\r\n")}); s.tornBatch() != c.torn {
			t.Errorf("case %d: torn is not %t", i, c.torn)
		}
		must(0, os.MkdirAll(filepath.Join(s.dir, "batches", "b"), 0o700))
	}
	for _, at := range []int64{1, 9, 2, 3, 9} {
		s.noteTime(&natsformat.Message{Time: at})
	}
	if s.redated != 2 {
		t.Errorf("%d messages get another time, want 2", s.redated)
	}
}
