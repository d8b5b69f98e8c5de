package jetstream

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// A batch from an edge waits for the log's next periodic sync. It must get its response even if a
// later record in the same commit finds damage.
func TestIngestBeforeDamage(t *testing.T) {
	var failed atomic.Bool
	n := startNode(t, t.TempDir(), func(o *Options) {
		o.SyncInterval = time.Hour
		o.openStore = func(dir string, o msgstore.Options) (filestore.Backing, error) {
			s, err := msgstore.Open(dir, o)
			return failingAppend{s, func(m storage.Message) bool { return m.Subject == "damaged" && !failed.Swap(true) }}, err
		}
	})
	s := must(n.e.EnsureStream(api.StreamConfig{Name: "S"}))
	other := must(n.e.EnsureStream(api.StreamConfig{Name: "O"}))
	publish := func(s *Stream, subject string, applied func()) {
		t.Helper()
		if err := n.e.order.Propose(s.replica.Group, &proposal.Call{Done: func(proposal.Result) { applied() }}, publishRecord(subject)); err != nil {
			t.Fatal(err)
		}
	}
	// Block one commit, so that the following records are committed together in the next one.
	entered, gate := make(chan struct{}), make(chan struct{})
	release := sync.OnceFunc(func() { close(gate) })
	defer release()
	publish(other, "O", func() { close(entered); <-gate })
	n.e.Kick()
	<-entered

	done := make(chan error, 1)
	s.Ingest(&command.Ingest{
		Edge: "E", Incarnation: 1, Base: 1, First: 1, Through: 1, PrevChain: exportdata.Seed([16]byte{}, 1, 1),
		Msgs: []command.IngestMsg{{Seq: 1, Time: 1, Subject: "S"}},
	}, func(_ command.Position, err error) { done <- err })
	publish(s, "damaged", func() {})
	release()
	if err := n.e.order.Commit(); err != nil {
		t.Fatal(err)
	}
	if err := s.Sync(); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-done:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(testwait.Patience):
		t.Error("the batch is never answered")
	}
}

// The messages of an edge's batch are readable by the time the batch is acknowledged. Otherwise a
// key-value entry that the batch overwrites would have no value for a moment: the old message is
// already removed, and Range would stop before the new one.
func TestIngestIsReadableWhenAnswered(t *testing.T) {
	n := startNode(t, t.TempDir())
	s := must(n.e.EnsureStream(api.StreamConfig{Name: "S"}))
	durable := make(chan uint64, 1)
	s.Ingest(&command.Ingest{
		Edge: "E", Incarnation: 1, Base: 1, First: 1, Through: 1, PrevChain: exportdata.Seed([16]byte{}, 1, 1),
		Msgs: []command.IngestMsg{{Seq: 1, Time: 1, Subject: "S"}},
	}, func(command.Position, error) { durable <- s.DurableState().Last })
	n.e.Kick()
	if last := <-durable; last != 1 {
		t.Errorf("the batch is acknowledged while the stream is readable up to %d", last)
	}
}
