package jetstream

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/checkpointer"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
)

// looked returns how many bytes of records the engine applies between two checks of its log and
// memtable budgets.
func looked(e *Engine) int64 {
	return checkpointer.Budget{Log: e.o.WALBudget, Tables: e.o.TableBudget}.CheckEvery()
}

// However long the log is, replay uses no more memory than publishing does. The log is kept until
// all streams have replayed their records.
func TestReplayKeepsTablesSmall(t *testing.T) {
	dir := t.TempDir()
	const streams, each, size = 3, 60, 16 << 10
	n := startNode(t, dir) // the default budgets are larger than all the test's data, so nothing is checkpointed
	_, js := n.connect()
	for i := range streams {
		createStream(t, js, jetstream.StreamConfig{Name: fmt.Sprint("S", i), Subjects: []string{fmt.Sprint("s.", i)}})
	}
	for range each {
		for i := range streams {
			must(js.Publish(context.Background(), fmt.Sprint("s.", i), make([]byte, size)))
		}
	}
	if held := n.e.checkpointer.TableBytes(); held < streams*each*size {
		t.Fatalf("tables of %d bytes, the test wants them all in the log", held)
	}
	n.crash()

	const budget = 256 << 10
	srv := must(broker.New(broker.Options{Host: "127.0.0.1", Port: -1, JetStream: true}))
	e := newEngine(Options{Account: srv.Account(), Dir: dir, SegmentSize: 1 << 20, TableBudget: budget})
	if err := e.recover(); err != nil {
		t.Fatal(err)
	}
	if held, most := e.checkpointer.TableBytes(), checkpointer.Burst*budget+looked(e)+2*size; held > most {
		t.Errorf("tables of %d bytes after the replay, want %d at most", held, most)
	}
	if oldest := e.journal.Oldest(); oldest != 1 {
		t.Errorf("the log begins with record %d before the streams serve", oldest)
	}
	// The files must still be open after replay, because reopening a large store's file is slow.
	if open := e.files.Open(); open != streams {
		t.Errorf("%d stores are open, want all %d, so that none is opened twice", open, streams)
	}
	if err := e.release(); err != nil { // close the files without a checkpoint, as if the server were killed during its start
		t.Fatal(err)
	}

	n = startNode(t, dir)
	for i := range streams {
		s, ok := n.e.Stream(fmt.Sprint("S", i))
		if !ok {
			t.Fatalf("stream %d is gone", i)
		}
		if st := s.State(); st.Msgs != each || st.Last != each {
			t.Errorf("stream %d: %+v", i, st)
		}
	}
}

// The memtable budget applies to all streams together.
func TestTablesShareBudget(t *testing.T) {
	const streams, size, budget = 6, 8 << 10, 32 << 10
	n := startNode(t, t.TempDir(), func(o *Options) { o.TableBudget = budget })
	_, admin := n.connect()
	for i := range streams {
		createStream(t, admin, jetstream.StreamConfig{Name: fmt.Sprint("S", i), Subjects: []string{fmt.Sprint("s.", i)}})
	}
	var wg sync.WaitGroup
	for i := range streams {
		_, js := n.connect()
		wg.Go(func() {
			for range 40 {
				if _, err := js.Publish(context.Background(), fmt.Sprint("s.", i), make([]byte, size)); err != nil {
					t.Error(err)
					return
				}
				// The allowed total has three parts: the size at which publishers wait, the extra
				// growth that streams with small memtables are granted, and each stream's messages
				// in flight.
				if held, most := n.e.checkpointer.TableBytes(), checkpointer.Burst*budget+budget/4+looked(n.e)+2*streams*size; held > most {
					t.Errorf("tables of %d bytes, want %d at most", held, most)
				}
			}
		})
	}
	wg.Wait()
	testwait.Until(t, "tables within the budget", func() bool { return n.e.checkpointer.TableBytes() <= budget })
	sum := int64(0)
	for _, s := range n.e.Streams() {
		_ = s.replica.BetweenCheckpoints(func(storage.Store) error { // wait for any running checkpoint, because it updates the memtable's recorded size only as its last step
			s.replica.Lock()
			if held := s.replica.Store.TableBytes(); s.replica.Table().Bytes() != held {
				t.Errorf("stream %s is counted with %d bytes and has %d", s.Name(), s.replica.Table().Bytes(), held)
			}
			sum += s.replica.Table().Bytes()
			s.replica.Unlock()
			return nil
		})
	}
	for i := range streams {
		ask(t, admin.Conn(), fmt.Sprint("STREAM.DELETE.S", i), "")
	}
	if held := n.e.checkpointer.TableBytes(); held != 0 {
		t.Errorf("%d bytes are counted of streams that are gone; it were %d", held, sum)
	}
}
