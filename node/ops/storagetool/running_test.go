//go:build unix

package storagetool

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	engine "petiole/internal/jetstream"
	"petiole/internal/testkit/enginetest"
	"petiole/internal/testkit/testwait"
	"petiole/storage/image"
)

// server is a running engine with a small log, and a client.
type server struct {
	t      *testing.T
	ctx    context.Context
	engine *engine.Engine
	js     jetstream.JetStream
	store  Running
	sent   int
}

func serve(t *testing.T, dir string) *server {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	t.Cleanup(cancel)
	srv, e := enginetest.Start(t, engine.Options{Dir: dir, SegmentSize: 128 << 10, WALBudget: 1 << 20})
	s := &server{t: t, ctx: ctx, engine: e}
	nc := must(nats.Connect("", nats.InProcessServer(srv), nats.Timeout(testwait.Patience)))
	s.js, s.store = must(jetstream.New(nc)), Running{Dir: dir, Log: s.engine.WAL()}
	s.store.free = func(string) (int64, error) { return 1 << 40, nil }
	t.Cleanup(nc.Close)
	return s
}

func (s *server) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *server) create(name string, maxMsgs int64) jetstream.Stream {
	return must(s.js.CreateStream(s.ctx, jetstream.StreamConfig{Name: name, MaxMsgs: maxMsgs}))
}

// publish stores n messages of about size bytes, no two of them alike.
func (s *server) publish(stream string, n, size int) {
	for range n {
		s.sent++
		must(s.js.Publish(s.ctx, stream, bytes.Repeat(fmt.Appendf(nil, "%8d", s.sent), size/8)))
	}
}

// messages returns the hash of each message, by stream and sequence.
func (s *server) messages() map[string][32]byte {
	all := map[string][32]byte{}
	for name := range s.js.StreamNames(s.ctx).Name() {
		stream := must(s.js.Stream(s.ctx, name))
		state := stream.CachedInfo().State
		for seq := state.FirstSeq; state.Msgs > 0 && seq <= state.LastSeq; seq++ {
			if m, err := stream.GetMsg(s.ctx, seq); !errors.Is(err, jetstream.ErrMsgNotFound) {
				all[fmt.Sprint(name, " ", seq)] = sha256.Sum256(must(m, err).Data)
			}
		}
	}
	return all
}

// pausingWriter calls pause before each write.
type pausingWriter struct {
	bytes.Buffer
	pause func()
}

func (w *pausingWriter) Write(b []byte) (int, error) {
	w.pause()
	return w.Buffer.Write(b)
}

// restoreImage makes a backup of an image, restores it, and starts an engine on the intact result.
func restoreImage(t *testing.T, img io.Reader) *server {
	t.Helper()
	file, dir := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "store")
	must(BackupRunning(t.Context(), img, file, BackupOptions{}))
	if m := must(Restore(t.Context(), file, dir, RestoreOptions{})); m.Damaged {
		t.Fatalf("the restored store is damaged: %+v", must(open(t, dir).Verify()).Damage)
	}
	return serve(t, dir)
}

// TestRunningBackup changes everything while the reader is stuck, and expects the store as it was
// before. The changes exceed the log's budget, so they end only if the log is trimmed.
func TestRunningBackup(t *testing.T) {
	s := serve(t, t.TempDir())
	s.create("RING", 100)
	purged, erased := s.create("PURGED", 0), s.create("ERASED", 0)
	s.create("DELETED", 0)
	for _, name := range []string{"RING", "PURGED", "ERASED", "DELETED"} {
		s.publish(name, 100, 4000)
	}
	s.check(s.engine.Checkpoint())
	s.create("NEW", 0)
	s.publish("NEW", 5, 100)
	s.publish("RING", 50, 4000)
	want := s.messages()

	writes := 0
	w := &pausingWriter{pause: func() {
		if writes++; writes == 1 {
			oldest := s.store.Log.Newest()
			s.check(purged.Purge(s.ctx))
			s.check(erased.SecureDeleteMsg(s.ctx, 3))
			s.check(s.js.DeleteStream(s.ctx, "DELETED"))
			s.create("LATER", 0)
			for _, name := range []string{"RING", "PURGED", "RING", "LATER", "RING", "NEW", "ERASED"} {
				s.publish(name, 30, 16000)
				s.check(s.engine.Checkpoint())
			}
			if s.store.Log.Oldest() <= oldest {
				t.Error("the log was not trimmed")
			}
		}
		s.publish("RING", 5, 4000)
		s.check(s.engine.Checkpoint())
	}}
	s.check(s.store.Send(w))
	if got := restoreImage(t, w).messages(); !maps.Equal(got, want) {
		t.Errorf("the backup has %d messages, which are not the %d from before it began", len(got), len(want))
	}
}

// TestRunningBackupDestination reaches the store by another name, and then makes a proper backup,
// whose warning must last until the restore.
func TestRunningBackupDestination(t *testing.T) {
	s, dir := serve(t, t.TempDir()), t.TempDir()
	s.store.Behind = []string{"ORDERS"}
	var img bytes.Buffer
	s.check(s.store.Send(&img))
	s.check(os.Symlink(s.store.Dir, filepath.Join(dir, "link")))
	if _, err := BackupRunning(t.Context(), bytes.NewReader(img.Bytes()), filepath.Join(dir, "link", "backup"), BackupOptions{}); err == nil {
		t.Error("a backup within the store is accepted")
	}
	for path, inside := range map[string]bool{filepath.Join(dir, "link", "output"): true, filepath.Join(dir, "output"): false} {
		s.check(os.WriteFile(path, nil, 0o600))
		o := BackupOptions{Output: new(bytes.Buffer), OutputFile: must(os.Stat(path))}
		if _, err := BackupRunning(t.Context(), bytes.NewReader(img.Bytes()), "standard output", o); (err != nil) != inside {
			t.Errorf("a backup redirected to %s got %v", path, err)
		}
	}
	must(BackupRunning(t.Context(), &img, filepath.Join(dir, "backup"), BackupOptions{}))
	if m := must(Restore(t.Context(), filepath.Join(dir, "backup"), filepath.Join(dir, "store"), RestoreOptions{})); !slices.Equal(m.Behind, s.store.Behind) {
		t.Errorf("the manifest says that %q are behind", m.Behind)
	}
}

// TestRunningBackupUnderLoad takes images in the middle of writes and checkpoints.
func TestRunningBackupUnderLoad(t *testing.T) {
	s := serve(t, t.TempDir())
	s.create("S", 0)
	var acked atomic.Uint64
	var stop atomic.Bool
	var load sync.WaitGroup
	progress := make(chan struct{})
	load.Go(func() {
		for i := 0; !stop.Load(); i++ {
			acked.Store(must(s.js.Publish(s.ctx, "S", fmt.Append(nil, i+1))).Sequence)
			select {
			case progress <- struct{}{}:
			default:
			}
		}
	})
	load.Go(func() {
		for !stop.Load() {
			s.create("BRIEF", 0)
			must(s.js.Publish(s.ctx, "BRIEF", nil))
			must(0, errors.Join(s.engine.Checkpoint(), s.js.DeleteStream(s.ctx, "BRIEF")))
		}
	})
	var images [4]bytes.Buffer
	var before [len(images)]uint64
	for i := range images {
		for range 20 {
			<-progress
		}
		before[i] = acked.Load()
		if err := s.store.Send(&images[i]); err != nil {
			t.Error(err)
		}
	}
	stop.Store(true)
	load.Wait()
	for i := range images {
		r := restoreImage(t, &images[i])
		stream := must(r.js.Stream(r.ctx, "S"))
		if state := stream.CachedInfo().State; state.LastSeq < before[i] || state.Msgs != state.LastSeq {
			t.Errorf("backup %d has %d messages up to %d, but %d were acknowledged", i, state.Msgs, state.LastSeq, before[i])
		}
		if got := string(must(stream.GetMsg(r.ctx, before[i])).Data); got != fmt.Sprint(before[i]) {
			t.Errorf("backup %d has %q as message %d", i, got, before[i])
		}
	}
}

// TestRunningBackupNeedsSpace overwrites more than an image keeps in memory. On a full disk the
// backup fails, and cannot be mistaken for a whole one.
func TestRunningBackupNeedsSpace(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 35 MiB")
	}
	s := serve(t, t.TempDir())
	s.create("RING", 20)
	s.publish("RING", 20, 512<<10)
	s.check(s.engine.Checkpoint())
	overwrite := func() {
		s.publish("RING", 24, 512<<10)
		s.check(s.engine.Checkpoint())
	}
	want, w := s.messages(), &pausingWriter{pause: sync.OnceFunc(overwrite)}
	s.check(s.store.Send(w))
	if got := restoreImage(t, w).messages(); !maps.Equal(got, want) {
		t.Errorf("the backup has %d messages, which are not the %d from before it began", len(got), len(want))
	}

	s.store.free = func(string) (int64, error) { return 1 << 20, nil }
	w = &pausingWriter{pause: sync.OnceFunc(overwrite)}
	if err := s.store.Send(w); !errors.Is(err, image.ErrGivenUp) {
		t.Fatalf("Send returned %v", err)
	}

	dir := t.TempDir()
	var out bytes.Buffer
	for _, o := range []BackupOptions{{}, {Directory: true}, {Output: &out}} {
		if _, err := BackupRunning(t.Context(), bytes.NewReader(w.Bytes()), filepath.Join(dir, "backup"), o); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("BackupRunning returned %v", err)
		}
	}
	if left := must(os.ReadDir(dir)); len(left) > 0 {
		t.Errorf("the failed backups left %v", left)
	}
	s.check(os.WriteFile(filepath.Join(dir, "piped"), out.Bytes(), 0o600))
	if _, err := Restore(t.Context(), filepath.Join(dir, "piped"), filepath.Join(dir, "store"), RestoreOptions{}); err == nil {
		t.Error("the output of a failed backup was restored")
	}
}
