package storagetool

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	engine "petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/natsformat"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/enginetest"
)

// fileRoom keeps a reader's files in a directory.
type fileRoom string

func (r fileRoom) Scratch() (natsformat.Scratch, error) { return os.CreateTemp(string(r), "") }
func (fileRoom) ShortTurn() error                       { return nil }
func (fileRoom) EndShortTurn()                          {}
func (fileRoom) LongTurn() error                        { return nil }
func (fileRoom) Crowded() bool                          { return false }
func (fileRoom) CheckSubject(*natsformat.Message) error { return nil }
func (fileRoom) Approve(natsformat.Contents) error      { return nil }

// The edge of release 0.3 has written both files. Their stream S has three small messages and
// one of 3 MB. Its consumer C has acknowledged the first, and received the second.
func TestBackupsOfAnEarlierReleaseRestore(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "store")
	must(Restore(t.Context(), "testdata/3560237/store.backup", dir, RestoreOptions{Program: "edge"}))
	_, e := enginetest.Start(t, engine.Options{Dir: dir})
	from := must(natsformat.NewSnapshotReader(bytes.NewReader(must(os.ReadFile("testdata/3560237/stream.arc.s2"))), fileRoom(t.TempDir())))
	must(e.Restore(t.Context(), accounts.Global, &api.StreamConfig{Name: "SNAPSHOT"}, time.Time{}, from))
	for _, name := range []string{"S", "SNAPSHOT"} {
		s, ok := e.Stream(name)
		if !ok {
			t.Fatalf("%s is missing", name)
		}
		st, consumers := s.State(), s.ConsumerInfos()
		if st.Msgs != 4 || st.Bytes < 3e6 || len(consumers) != 1 {
			t.Fatalf("%s has %+v and %d consumers", name, st, len(consumers))
		}
		if c := consumers[0]; c.AckFloor.Stream != 1 || c.NumAckPending != 1 || c.NumPending != 2 {
			t.Errorf("%s has the consumer %+v", name, c)
		}
	}
}
