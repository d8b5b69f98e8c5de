package storagetool

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/testkit/enginetest"
	"petiole/storage/replication"
)

// Verify accepts a replica whose Raft index is far beyond the local log's last LSN, even if the
// stream is configured for memory storage.
func TestVerifyReplica(t *testing.T) {
	dir := t.TempDir()
	_, e := enginetest.Start(t, jetstream.Options{Dir: dir, SegmentSize: 1 << 20})
	r := must(e.CreateReplica(jetstream.Spec{Config: api.StreamConfig{Name: "S", Storage: api.MemoryStorage, MaxMsgSize: -1}}))
	cmd := (&command.Publish{Time: 1, Subject: "S", Data: []byte("the text")}).AppendTo(nil)
	if err := errors.Join(r.Apply([]replication.Entry{{Index: 1000, Commands: [][]byte{cmd}}}), e.Close()); err != nil {
		t.Fatal(err)
	}
	s := open(t, dir)
	if rep := must(s.Verify()); len(rep.Damage) != 0 || rep.Messages != 1 {
		t.Fatalf("intact: %+v", rep)
	}
	file := s.file(must(s.streams())[0])
	if err := os.WriteFile(file, bytes.ReplaceAll(must(os.ReadFile(file)), []byte("the text"), []byte("THE TEXT")), 0o600); err != nil {
		t.Fatal(err)
	}
	if rep := must(s.Verify()); len(rep.Damage) == 0 || rep.Damage[0].Remedy != remedyReplica {
		t.Fatalf("damaged: %+v", rep)
	}
	before := must(os.ReadFile(file))
	expectUntouched := func() {
		t.Helper()
		if done := must(s.Compact(t.Context(), CompactOptions{All: true})); len(done) != 1 || done[0].Remedy != remedyReplica {
			t.Errorf("compact: %+v", done)
		}
		done := must(s.Salvage(t.Context(), SalvageOptions{All: true}))
		if len(done) != 1 || done[0].Remedy != remedyReplica || !bytes.Equal(before, must(os.ReadFile(file))) {
			t.Errorf("salvage has not left the replica alone: %+v", done)
		}
	}
	expectUntouched()
	// Remove meta.db, which lists the streams. In a cluster node's store, any stream directory must
	// then be treated as a possible replica.
	if err := errors.Join(os.Mkdir(ClusterDir(dir), 0o700), os.Remove(s.path("meta.db"))); err != nil {
		t.Fatal(err)
	}
	expectUntouched()
}
