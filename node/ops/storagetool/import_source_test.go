package storagetool

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/natsformat"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/enginetest"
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

func TestImportNamesWhatOnlyMemoryHad(t *testing.T) {
	from, _ := natsFixture(t, "2.15.2", "killed", "NEWEST")
	must(0, os.MkdirAll(filepath.Join(from, "jetstream", "$SYS", "_js_", "_meta_"), 0o700))
	r := must(ImportNATS(t.Context(), from, filepath.Join(t.TempDir(), "store"), ImportOptions{}))

	store := must(openNATSStore(from))
	s := must(store.open(store.streams[0]))
	defer s.Close()
	s.config.Retention = api.InterestPolicy
	_, e := enginetest.Start(t, jetstream.Options{Dir: t.TempDir(), RestoreOnly: true})
	must(0, r.add(t.Context(), e, broker.GlobalAccount, s))

	for _, want := range []string{"consumers with mem_storage are left out", "is still running", "NEWEST has messages and no consumer"} {
		if !strings.Contains(strings.Join(r.Notes, "\n"), want) {
			t.Errorf("no note says %q: %q", want, r.Notes)
		}
	}
}
