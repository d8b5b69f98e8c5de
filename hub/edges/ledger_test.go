package edges

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"petiole/hub/devices"
	"petiole/internal/fleet"
)

// reporting returns an edge whose export has a ledger with n dropped messages.
func reporting(device string, epoch uint32, dropped, waiting uint64) fleet.Edge {
	e := edge("shop", 0)
	l := fleet.Ledger{Stored: 100, Waiting: waiting}
	l.Lost[fleet.Dropped].Add(dropped, noon)
	e.ID, e.Exports[0].Key, e.Exports[0].Epoch = device, ">SALES", epoch
	e.Exports[0].SetLedger(l)
	return e
}

// The hub's count of losses neither falls nor counts twice, whatever happens to the edge.
func TestCarry(t *testing.T) {
	older, inferred, provisional := edge("shop", 0), edge("shop", 0), reporting("U1", 2, 20, 0)
	older.Exports[0].Lost, inferred.Exports[0].Inferred, provisional.Exports[0].Provisional = 5, true, true
	var e entry
	for _, s := range []struct {
		what string
		is   fleet.Edge
		want uint64
	}{
		{"an older version", older, 5},
		{"it is upgraded", reporting("U1", 1, 0, 0), 5},
		{"it drops more", reporting("U1", 1, 7, 0), 12},
		{"it has linked and not reported yet", inferred, 12},
		{"it reports", reporting("U1", 1, 7, 0), 12},
		{"it is restored and does not know yet", reporting("U1", 1, 3, 0), 12},
		{"it knows", reporting("U1", 2, 3, 0), 12},
		{"it drops more again", reporting("U1", 2, 4, 0), 13},
		{"it cannot tell whether the hub has some", provisional, 29},
		{"the hub has them", reporting("U1", 2, 4, 0), 13},
	} {
		if e.hear(noon, &s.is); e.edge.Exports[0].Lost != s.want {
			t.Errorf("%s: %d lost, want %d", s.what, e.edge.Exports[0].Lost, s.want)
		}
	}
}

// The backlog of replaced hardware is lost once, also over a restart of the hub.
func TestReplacedBacklog(t *testing.T) {
	h := startHub(t, t.TempDir(), noon, reporting("U1", 1, 2, 40))
	h.pass(time.Minute, lookEvery)
	h.edges = []fleet.Edge{reporting("U2", 9, 1, 0)}
	for range 2 {
		h.open()
		h.o.Devices = func() []devices.Device { return []devices.Device{{Key: "U2", Former: []string{"U1"}}} }
		h.pass(time.Minute, lookEvery)
		r := h.report(h.now)
		l := r.Edges[0].Exports[0].Counts()
		if gone := l.Lost[fleet.EdgeReplaced]; len(r.Edges) != 1 || gone.Msgs != 40 || !gone.Unknown || l.Acknowledged() != 243 || !r.Edges[0].Act {
			t.Fatalf("%d edges, the first with %+v", len(r.Edges), l)
		}
	}
}

// A reader finds every key, although the hub overwrites them meanwhile.
func TestReadBucketWhileWritten(t *testing.T) {
	h := startHub(t, t.TempDir(), noon)
	st, err := h.engine.EnsureStream(BucketConfig())
	if err != nil {
		t.Fatal(err)
	}
	records := make([]Record, 600)
	for i := range records {
		records[i] = Record{fmt.Sprint("shop", i), noon, make([]byte, 300)}
	}
	if err := WriteBucket(h.engine, st, records); err != nil {
		t.Fatal(err)
	}
	var writer sync.WaitGroup
	defer writer.Wait()
	done := make(chan struct{})
	writer.Go(func() {
		defer close(done)
		for i := range 40 {
			if err := WriteBucket(h.engine, st, records[i%4*150:][:150]); err != nil {
				t.Error(err)
			}
		}
	})
	for writing := true; writing; {
		select {
		case <-done:
			writing = false
		default:
		}
		if got, err := ReadBucket(st); err != nil || len(got) != len(records) {
			t.Fatalf("%d of %d keys, %v", len(got), len(records), err)
		}
	}
}
