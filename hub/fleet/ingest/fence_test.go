package ingest_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petiole/hub/fleet/ingest"
	engine "petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
	"petiole/storage/vfs"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

// stallingDisk makes the log's writes wait for a channel.
type stallingDisk struct {
	vfs.FS
	until *atomic.Pointer[chan struct{}]
}

type stallingFile struct {
	vfs.File
	until *atomic.Pointer[chan struct{}]
}

func (d stallingDisk) Open(name string, create bool) (vfs.File, error) {
	f, err := d.FS.Open(name, create)
	if err != nil || !strings.Contains(name, "wal") {
		return f, err
	}
	return stallingFile{f, d.until}, nil
}

func (f stallingFile) Datasync() error {
	if ch := f.until.Load(); ch != nil {
		<-*ch
	}
	return f.File.Datasync()
}

var exportUID = exportdata.UID{9}

// openExport opens an edge's export to the stream PLANT, with origin headers.
func openExport(ctx context.Context, t *testing.T, targets *ingest.Targets, edge string) transfer.Target {
	t.Helper()
	target, err := targets.Open(ctx, &auth.Identity{EdgeID: edge, Streams: []string{"PLANT"}}, &frame.Offer{ID: 1, Stream: "S", To: "PLANT", UID: exportUID, Origin: true})
	if err != nil {
		t.Error(err)
	}
	return target
}

// submit passes a target the first batch of an incarnation, with one message.
func submit(t *testing.T, target transfer.Target, incarnation, seq uint64, at time.Time) <-chan error {
	t.Helper()
	done := make(chan error, 1)
	err := target.Ingest(t.Context(), &frame.Batch{
		Incarnation: incarnation, Base: seq, First: seq, Through: seq, Prev: exportdata.Seed(exportUID, incarnation, seq),
		Msgs: []exportdata.Msg{{Seq: seq, Time: at.UnixNano(), Subject: "s"}},
	}, func(_ frame.Position, err error) { done <- err })
	if err != nil {
		done <- err
	}
	return done
}

// The position includes the batches of the previous connection, however long the disk takes.
func TestPositionWaitsForEarlierBatches(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var stall atomic.Pointer[chan struct{}]
		n := startNode(t, t.TempDir(), func(o *engine.Options) { o.FS = stallingDisk{vfs.OS, &stall} })
		targets := ingest.New(ingest.Options{Engine: n.engine})
		old := openExport(t.Context(), t, targets, "E")
		resume := make(chan struct{})
		stall.Store(&resume)
		submit(t, old, 1, 1, time.Now())
		opened := make(chan transfer.Target, 1)
		go func() { opened <- openExport(t.Context(), t, targets, "E") }()
		time.Sleep(2 * transfer.DrainTimeout)
		synctest.Wait()
		close(resume)
		if p, known := (<-opened).Position(); !known || p.Through != 1 {
			t.Errorf("position %+v, want 1", p)
		}
		if err := <-submit(t, old, 2, 2, time.Now()); err == nil {
			t.Error("the previous connection can still write")
		}
	})
}

// The stream refuses an incarnation that the edge has begun by an outdated position.
func TestOvertakenOffer(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n := startNode(t, t.TempDir())
		open := func() transfer.Target { // each Targets value knows nothing of the others' exports
			return openExport(t.Context(), t, ingest.New(ingest.Options{Engine: n.engine}), "E")
		}
		for seq := uint64(1); seq <= 2; seq++ {
			old, next := open(), open()
			if err := <-submit(t, old, 10*seq, seq, time.Now()); err != nil {
				t.Fatal(err)
			}
			var fe *frame.Error
			if err := <-submit(t, next, 10*seq+1, seq, time.Now()); !errors.As(err, &fe) || fe.Code != frame.CodeOrder {
				t.Errorf("message %d again: %v", seq, err)
			}
		}
		if st, _ := n.engine.Stream("PLANT"); st.State().Msgs != 2 {
			t.Errorf("%d messages, want 2", st.State().Msgs)
		}
	})
}

func TestTimestampAtTheHub(t *testing.T) {
	for _, c := range []struct {
		name    string
		earlier string // the edge that has sent a message before, or "client"
		offset  time.Duration
		keeps   bool
	}{
		{"alone", "", -time.Hour, true},
		{"slightly ahead", "", time.Second, true},
		{"far ahead", "", time.Hour, false},
		{"after another edge", "OTHER", -time.Hour, false},
		{"after a revoked edge", "REVOKED", -time.Hour, true},
		{"older than a revoked edge's", "REVOKED", -3 * time.Hour, false},
		{"after a client", "client", -time.Hour, false},
	} {
		subtest(t, c.name, func(t *testing.T) {
			n := startNode(t, t.TempDir())
			newTargets := func() *ingest.Targets {
				return ingest.New(ingest.Options{Engine: n.engine, Revoked: func(edge string) bool { return edge == "REVOKED" }})
			}
			openExport(t.Context(), t, newTargets(), "E")
			st, _ := n.engine.Stream("PLANT")
			var err error
			switch c.earlier {
			case "client":
				err = st.Reconfigure(func(c *api.StreamConfig) { c.Subjects = []string{"readings.>"} })
				publish(t, connect(t, n), 1, 1)
			case "OTHER", "REVOKED":
				err = <-submit(t, openExport(t.Context(), t, newTargets(), c.earlier), 1, 1, time.Now().Add(-2*time.Hour))
			}
			time.Sleep(time.Second)
			sold, want := time.Now().Add(c.offset), time.Now()
			if c.keeps {
				want = sold
			}
			if err = errors.Join(err, <-submit(t, openExport(t.Context(), t, newTargets(), "E"), 1, 1, sold)); err != nil {
				t.Fatal(err)
			}
			var got storage.Message
			if err := st.RangeApplied(st.State().Last, func(m storage.Message) bool { got = m; got.Header = slices.Clone(m.Header); return false }); err != nil {
				t.Fatal(err)
			}
			header := command.HeaderTime + ": " + sold.UTC().Format(time.RFC3339Nano)
			if got.Time != want.UnixNano() || !strings.Contains(string(got.Header), header) {
				t.Errorf("time %v and header %q, want %v and %q", time.Unix(0, got.Time), got.Header, want, header)
			}
		})
	}
}

// A backlog that another export of its edge has overtaken gets its arrival time, not that export's.
func TestTimestampBesideAnotherExport(t *testing.T) {
	for name, age := range map[string]time.Duration{"overtaken": 3 * time.Hour, "in order": time.Hour} {
		subtest(t, name, func(t *testing.T) {
			n := startNode(t, t.TempDir())
			other := exportdata.UID{7}
			first, err := ingest.New(ingest.Options{Engine: n.engine}).Open(t.Context(),
				&auth.Identity{EdgeID: "E", Streams: []string{"PLANT"}}, &frame.Offer{ID: 2, Stream: "T", To: "PLANT", UID: other})
			if err != nil {
				t.Fatal(err)
			}
			done := make(chan error, 1)
			if err := first.Ingest(t.Context(), &frame.Batch{
				Incarnation: 1, Base: 1, First: 1, Through: 1, Prev: exportdata.Seed(other, 1, 1),
				Msgs: []exportdata.Msg{{Seq: 1, Time: time.Now().Add(-2 * time.Hour).UnixNano(), Subject: "t"}},
			}, func(_ frame.Position, err error) { done <- err }); err != nil {
				t.Fatal(err)
			}
			sold, want := time.Now().Add(-age), time.Now()
			if age < 2*time.Hour {
				want = sold
			}
			if err := errors.Join(<-done, <-submit(t, openExport(t.Context(), t, ingest.New(ingest.Options{Engine: n.engine}), "E"), 1, 1, sold)); err != nil {
				t.Fatal(err)
			}
			if st, _ := n.engine.Stream("PLANT"); st.State().LastTime != want.UnixNano() {
				t.Errorf("the timestamp is %v, want %v", time.Unix(0, st.State().LastTime), want)
			}
		})
	}
}
