package ingest_test

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/testwait"
	"petiole/internal/testkit/transfertest"
	"petiole/node/ops/storagetool"
	"petiole/sync/transfer"
)

// backup copies the store of a stopped node into a file.
func backup(t *testing.T, dir, to string) {
	t.Helper()
	s, err := storagetool.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if _, err := s.Backup(t.Context(), to, storagetool.BackupOptions{}); err != nil {
		t.Fatal(err)
	}
}

func restore(t *testing.T, from, dir string) {
	t.Helper()
	if _, err := storagetool.Restore(t.Context(), from, dir, storagetool.RestoreOptions{}); err != nil {
		t.Fatal(err)
	}
}

// An edge that is restored from a backup causes no lost or duplicate messages at the hub. The
// export continues from the last point that edge and hub have in common.
func TestRestoredEdge(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		file := filepath.Join(dir, "backup.tar.zst")
		to := transfer.Export{Stream: "READINGS", To: "PLANT"}
		edge := startNode(t, filepath.Join(dir, "edge"))
		h := startHub(t, filepath.Join(dir, "hub"), "127.0.0.1:0", nil)
		js := connect(t, edge)
		if _, err := js.CreateStream(context.Background(), jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}}); err != nil {
			t.Fatal(err)
		}
		l := startEdge(t, edge, h, to)
		publish(t, js, 1, 500)
		testwait.Until(t, "acknowledged", func() bool { return l.Status().Exports[0].Through == 500 })
		l.Close()
		edge.stop()
		backup(t, edge.dir, file)

		edge = startNode(t, edge.dir)
		js = connect(t, edge)
		l = startEdge(t, edge, h, to)
		publish(t, js, 501, 200)
		testwait.Until(t, "acknowledged", func() bool { return l.Status().Exports[0].Through == 700 })
		l.Close()
		edge.stop()

		// The edge loses its store with 700 messages, and is restored from the backup, which has
		// 500.
		again := filepath.Join(dir, "restored")
		restore(t, file, again)
		edge = startNode(t, again)
		js = connect(t, edge)
		publish(t, js, 701, 300)
		l = startEdge(t, edge, h, to)
		testwait.Until(t, "acknowledged", func() bool { return l.Status().Exports[0].Through == 800 })
		check(t, h, "PLANT", 1000)
		if x := l.Status().Exports[0]; x.Incarnation != 2 || x.Base != 501 || x.LagMsgs != 0 {
			t.Errorf("after restoring: %+v", x)
		}
	})
}

// A hub that is restored from a backup receives the later messages again.
func TestRestoredHub(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		file := filepath.Join(dir, "backup.tar.zst")
		to := transfer.Export{Stream: "READINGS", To: "PLANT"}
		edge := startNode(t, filepath.Join(dir, "edge"))
		h := startHub(t, filepath.Join(dir, "hub"), "127.0.0.1:0", nil)
		js := connect(t, edge)
		if _, err := js.CreateStream(context.Background(), jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}}); err != nil {
			t.Fatal(err)
		}
		l := startEdge(t, edge, h, to)
		publish(t, js, 1, 500)
		testwait.Until(t, "acknowledged", func() bool { return l.Status().Exports[0].Through == 500 })
		l.Close()
		h.stop()
		backup(t, h.dir, file)

		h = startHub(t, h.dir, "127.0.0.1:0", nil)
		l = startEdge(t, edge, h, to)
		publish(t, js, 501, 200)
		testwait.Until(t, "acknowledged", func() bool { return l.Status().Exports[0].Through == 700 })
		l.Close()
		h.stop()

		again := filepath.Join(dir, "restored")
		restore(t, file, again)
		h = startHub(t, again, "127.0.0.1:0", nil)
		publish(t, js, 701, 100)
		startEdge(t, edge, h, to)
		testwait.Until(t, "replayed", func() bool { return last(h, "PLANT") == 800 })
		check(t, h, "PLANT", 800)
	})
}

// A stream that is restored from its own backup has the edges' positions. So an edge sends only the
// later messages, and counts as lost only those of them that it no longer has.
func TestRestoredStream(t *testing.T) {
	for name, c := range map[string]struct {
		purged, recreated bool
		lost              uint64
	}{
		"the edge has all messages":                 {},
		"the edge has none":                         {purged: true, lost: 5},
		"recreated meanwhile, and the edge has all": {recreated: true},
		"recreated meanwhile, and it has none":      {purged: true, recreated: true, lost: 5},
	} {
		subtest(t, name, func(t *testing.T) {
			ok := func(_ any, err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			ctx, to := t.Context(), transfer.Export{Stream: "READINGS", To: "PLANT"}
			edge, h := startNode(t, t.TempDir()), startHub(t, t.TempDir(), "127.0.0.1:0", nil)
			js, hubJS := connect(t, edge), connect(t, h.node)
			readings, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}})
			ok(nil, err)
			l := startEdge(t, edge, h, to)
			send := func(first, last int) {
				publish(t, js, first, last-first+1)
				testwait.Until(t, "acknowledged", func() bool { return l.Status().Exports[0].Through == uint64(last) })
			}
			send(1, 10)
			b, err := transfertest.Take(hubJS.Conn(), "PLANT", nil)
			ok(nil, err)
			send(11, 15)
			if c.purged {
				ok(nil, readings.Purge(ctx))
			}
			if c.recreated {
				ok(nil, hubJS.DeleteStream(ctx, "PLANT"))
				time.Sleep(5 * time.Second)
				if _, err := b.Restore(hubJS.Conn()); !errors.Is(err, api.ErrStreamNameExistRestoreFailed) || !strings.Contains(err.Error(), "edges block") {
					t.Errorf("a restore with a linked edge got %v", err)
				}
			}
			l.Close()
			ok(nil, hubJS.DeleteStream(ctx, "PLANT"))
			ok(b.Restore(hubJS.Conn()))
			h.stop()
			h = startHub(t, h.dir, "127.0.0.1:0", nil)
			l = startEdge(t, edge, h, to)
			send(16, 18)
			time.Sleep(5 * time.Second)
			if got := l.Status().Exports[0].Ledger; got.Stored != 18-c.lost || got.Lost.Total().Msgs != c.lost || last(h, "PLANT") != 18-c.lost {
				t.Errorf("the hub has %d messages, and the ledger is %+v", last(h, "PLANT"), got)
			}
			if !c.purged {
				check(t, h, "PLANT", 18)
			}
		})
	}
}
