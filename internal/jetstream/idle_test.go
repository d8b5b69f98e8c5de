package jetstream

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/spill"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// openFiles counts this process's descriptors under dir. ok is false if the system does not list
// them.
func openFiles(dir string) (n int, ok bool) {
	fds, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return 0, false
	}
	for _, fd := range fds {
		if to, err := os.Readlink("/proc/self/fd/" + fd.Name()); err == nil && strings.HasPrefix(to, dir) {
			n++
		}
	}
	return n, true
}

// Idle streams have no open files, and requesting their stream info opens none. They continue where
// they were when they are used again.
func TestIdleStreams(t *testing.T) { bubble.Test(t, testIdleStreams) }

func testIdleStreams(t *testing.T) {
	const streams, bound = 24, 8
	ctx := testContext(t)
	dir := t.TempDir()
	n := startInProcess(t, dir, func(o *Options) { o.MaxOpenStores, o.IdleClose = bound, 60*time.Millisecond })
	_, js := n.connect()
	name := func(i int) string { return fmt.Sprintf("S%d", i) }
	for i := range streams {
		createStream(t, js, jetstream.StreamConfig{Name: name(i), Subjects: []string{fmt.Sprintf("s.%d.>", i)}, FirstSeq: uint64(1 + 10*i)})
		for k := range 3 {
			must(js.Publish(ctx, fmt.Sprintf("s.%d.%d", i, k), []byte{byte(i), byte(k)}))
		}
	}
	// When more files are open than the limit allows, streams are checkpointed so that their files
	// can close.
	testwait.Until(t, "no more files open than allowed", func() bool { return n.e.files.Open() <= bound })
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	none := func(n *node) {
		t.Helper()
		testwait.Until(t, "no files open", func() bool { return n.e.files.Open() == 0 })
		if got, ok := openFiles(filepath.Join(dir, "streams")); ok && got != 0 {
			t.Fatalf("%d descriptors of streams", got)
		}
	}
	check := func(n *node, js jetstream.JetStream) {
		t.Helper()
		none(n)
		seen := 0
		for info := range js.ListStreams(ctx).Info() {
			seen++
			if info.State.Msgs != 3 || info.State.LastSeq-info.State.FirstSeq != 2 || info.State.NumSubjects != 3 {
				t.Fatalf("%s: %+v", info.Config.Name, info.State)
			}
		}
		if open := n.e.files.Open(); seen != streams || open != 0 {
			t.Fatalf("%d streams described, with %d opened", seen, open)
		}
	}
	check(n, js)
	n.stop()
	n = startInProcess(t, dir, func(o *Options) { o.MaxOpenStores, o.IdleClose = bound, 60*time.Millisecond })
	_, js = n.connect()
	check(n, js)

	// Use one stream again: it has its messages and takes new ones.
	s := must(js.Stream(ctx, name(7)))
	c := must(s.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C"}))
	if ack := must(js.Publish(ctx, "s.7.9", nil)); ack.Sequence != 74 {
		t.Fatalf("sequence %d, want 74", ack.Sequence)
	}
	for want := uint64(71); want <= 74; want++ {
		m := must(c.Next(jetstream.FetchMaxWait(testwait.Patience)))
		if meta := must(m.Metadata()); meta.Sequence.Stream != want {
			t.Fatalf("message %d, want %d", meta.Sequence.Stream, want)
		}
		if err := m.DoubleAck(ctx); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(n.e.order.Commit(), n.e.Checkpoint()); err != nil { // Commit also writes the records from ProposeLazy, which would otherwise stay pending
		t.Fatal(err)
	}
	none(n)
	if info := must(c.Info(ctx)); info.AckFloor.Stream != 74 || info.NumPending != 0 {
		t.Fatalf("%+v", info)
	}
}

// An idle stream with a large memtable is checkpointed and closed to free the memory. One with a
// small memtable waits for more changes.
func TestIdleMemory(t *testing.T) { bubble.Test(t, testIdleMemory) }

func testIdleMemory(t *testing.T) {
	ctx := testContext(t)
	n := startInProcess(t, t.TempDir(), func(o *Options) { o.IdleClose = 60 * time.Millisecond })
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "LITTLE", Subjects: []string{"little"}})
	createStream(t, js, jetstream.StreamConfig{Name: "MUCH", Subjects: []string{"much.*"}})
	must(js.Publish(ctx, "little", nil))
	const subjects = worthClosing/replica.SubjectMemory + 1
	for i := range subjects {
		must(js.PublishAsync(fmt.Sprintf("much.%d", i), nil, jetstream.WithStallWait(testwait.Patience)))
	}
	<-js.PublishAsyncComplete()
	open := func(name string) bool {
		s, _ := n.e.Stream(name)
		return s.replica.Store.(*filestore.Store).IsOpen()
	}
	testwait.Until(t, "MUCH closed", func() bool { return !open("MUCH") })
	if !open("LITTLE") {
		t.Error("LITTLE is closed")
	}
	if m := must(must(js.Stream(ctx, "MUCH")).GetMsg(ctx, subjects)); m.Subject != fmt.Sprintf("much.%d", subjects-1) {
		t.Error(m.Subject)
	}
}

// A stream with many subjects and occasional messages is not checkpointed for each message.
func TestIdleSubjects(t *testing.T) { bubble.Test(t, testIdleSubjects) }

func testIdleSubjects(t *testing.T) {
	ctx := testContext(t)
	n := startInProcess(t, t.TempDir(), func(o *Options) { o.IdleClose = 60 * time.Millisecond })
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "KEYS", Subjects: []string{"key.*"}, MaxMsgsPerSubject: 1})
	for i := range worthClosing/replica.SubjectMemory + 1 {
		must(js.PublishAsync(fmt.Sprintf("key.%d", i), nil, jetstream.WithStallWait(testwait.Patience)))
	}
	<-js.PublishAsyncComplete()
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	f := must2(n.e.Stream("KEYS")).replica.Store.(*filestore.Store)
	closed := func() bool { return !f.IsOpen() }
	testwait.Until(t, "closed", closed)
	must(js.Publish(ctx, "key.1", nil))
	testwait.Until(t, "closed with the first message", closed)
	must(js.Publish(ctx, "key.1", nil))
	wrote, since := n.e.Written().Files, n.e.stores.ticks.Load()
	testwait.Until(t, "it is idle", func() bool { return n.e.stores.ticks.Load() > since+3*idleTicks })
	if more := n.e.Written().Files - wrote; closed() || more > 0 {
		t.Errorf("%d bytes were written for the next one", more)
	}
	n.e.stores.ticks.Add(saveSubjectsAgain)
	testwait.Until(t, "closed later", closed)
}

// The log stays within its budget while some streams are busy and many idle streams each need a few
// old log records. A restart recovers all records.
func TestLogBudgetWithIdleStreams(t *testing.T) {
	const idle, busy, budget = 20, 3, 2 << 20
	ctx := testContext(t)
	dir := t.TempDir()
	small := func(o *Options) { o.WALBudget, o.SegmentSize, o.TableBudget = budget, 256<<10, 512<<10 }
	n := startNode(t, dir, small)
	_, js := n.connect()
	for i := range idle + busy {
		createStream(t, js, jetstream.StreamConfig{Name: fmt.Sprintf("S%d", i), Subjects: []string{fmt.Sprintf("s.%d", i)}})
		must(js.Publish(ctx, fmt.Sprintf("s.%d", i), []byte("first")))
	}
	data := make([]byte, 4<<10)
	most := int64(0)
	for i := range 6000 {
		if _, err := js.PublishAsync(fmt.Sprintf("s.%d", idle+i%busy), data, jetstream.WithStallWait(testwait.Patience)); err != nil {
			t.Fatal(err)
		}
		if i%64 == 0 {
			most = max(most, n.e.journal.Size())
		}
	}
	select {
	case <-js.PublishAsyncComplete():
	case <-time.After(testwait.Patience):
		t.Fatal("publishing takes too long")
	}
	// Allow half a budget more, because proposals that are pending when the log fills up are still
	// written.
	if most > budget+budget/2 {
		t.Fatalf("the log took %d bytes, its budget is %d", most, budget)
	}
	n.crash()
	n = startNode(t, dir, small)
	for i := range idle + busy {
		want := uint64(1)
		if i >= idle {
			want = 2001
		}
		s, _ := n.e.Stream(fmt.Sprintf("S%d", i))
		if st := s.State(); st.Msgs != want {
			t.Fatalf("S%d: %+v, want %d messages", i, st, want)
		}
	}
}

// Deleting and creating streams wait neither for a running checkpoint nor for the meta database.
// Files are removed later, even if the process crashes first.
func TestDeleteInTheBackground(t *testing.T) {
	ctx := testContext(t)
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "A", Subjects: []string{"a"}})
	must(js.Publish(ctx, "a", []byte("one")))
	a, _ := n.e.Stream("A")
	group := a.replica.Group
	begun, finish := make(chan struct{}), make(chan struct{})
	go func() { // simulates a slow checkpoint
		_ = a.replica.BetweenCheckpoints(func(storage.Store) error { close(begun); <-finish; return nil })
	}()
	<-begun
	n.e.catalog.Pause()
	if err := js.DeleteStream(ctx, "A"); err != nil {
		t.Fatal(err)
	}
	createStream(t, js, jetstream.StreamConfig{Name: "A", Subjects: []string{"a"}})
	if ack := must(js.Publish(ctx, "a", []byte("two"))); ack.Sequence != 1 {
		t.Fatalf("sequence %d in a new stream", ack.Sequence)
	}
	files := func(g storage.GroupID) bool {
		_, err := os.Stat(filepath.Join(dir, "streams", catalog.GroupDir(g)))
		return err == nil
	}
	if !files(group) {
		t.Fatal("the files have gone before the meta database knew")
	}
	// The log keeps the records that the meta database does not reflect yet.
	if h := n.e.catalog.Holds(); h == 0 {
		t.Fatal("the log may drop the deletion")
	}
	n.e.catalog.Resume()
	close(finish)
	testwait.Until(t, "files of a deleted stream go", func() bool { return !files(group) })

	// Delete another stream, and simulate a crash before that deletion is saved in the meta
	// database.
	b, _ := n.e.Stream("A")
	n.e.catalog.Pause()
	if err := js.DeleteStream(ctx, "A"); err != nil {
		t.Fatal(err)
	}
	image := copyLive(t, dir)
	n.e.catalog.Resume()
	n.stop()
	dir = image
	if !files(b.replica.Group) {
		t.Fatal("the files have gone before the meta database knew")
	}
	n = startNode(t, dir)
	if len(n.e.Streams()) != 0 {
		t.Fatal("a deleted stream is back")
	}
	testwait.Until(t, "files of a deleted stream go after the next start", func() bool { return !files(b.replica.Group) })
	n.stop()
	if left, _ := os.ReadDir(filepath.Join(dir, "parked")); len(left) != 0 {
		t.Fatal("the directory of a deleted stream was parked")
	}
}

// A stream directory that the catalog does not list is quarantined intact. A directory that no
// stream ever used is removed.
func TestUnknownDirectories(t *testing.T) {
	ctx := testContext(t)
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "A", Subjects: []string{"a"}})
	must(js.Publish(ctx, "a", nil))
	n.stop()
	streams := filepath.Join(dir, "streams")
	used := must(msgstore.Open(filepath.Join(streams, catalog.GroupDir(77)), msgstore.Options{}))
	must(used.Append(storage.Message{Subject: "x", Data: []byte("kept")}))
	if !used.Freeze(1, nil) {
		t.Fatal("not frozen")
	}
	if err := used.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	if err := used.Close(); err != nil {
		t.Fatal(err)
	}
	if err := must(msgstore.Open(filepath.Join(streams, catalog.GroupDir(78)), msgstore.Options{})).Close(); err != nil {
		t.Fatal(err)
	}
	beside := filepath.Join(streams, catalog.GroupDir(80)) // this directory has an empty store but also a spill file, so it must not be removed
	if err := must(msgstore.Open(beside, msgstore.Options{})).Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(beside, spill.FileName), spill.Header(spill.Version), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{catalog.GroupDir(79), "notes"} {
		if err := os.MkdirAll(filepath.Join(streams, name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(streams, name, "f"), []byte("f"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	n = startNode(t, dir)
	if s, ok := n.e.Stream("A"); !ok || s.State().Msgs != 1 {
		t.Fatal("the stream is gone")
	}
	left := must(os.ReadDir(streams))
	if len(left) != 1 {
		t.Fatalf("%v are left", left)
	}
	var parked []string
	for _, d := range must(os.ReadDir(filepath.Join(dir, "parked"))) {
		parked = append(parked, strings.SplitN(d.Name(), ".", 2)[0])
		if strings.HasPrefix(d.Name(), catalog.GroupDir(77)) {
			s := must(msgstore.Open(filepath.Join(dir, "parked", d.Name()), msgstore.Options{}))
			if m, err := s.Load(1); err != nil || string(m.Data) != "kept" {
				t.Fatalf("%q, %v", m.Data, err)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
	if want := []string{catalog.GroupDir(77), catalog.GroupDir(79), catalog.GroupDir(80), "notes"}; fmt.Sprint(parked) != fmt.Sprint(want) {
		t.Fatalf("parked are %v, want %v", parked, want)
	}
}
