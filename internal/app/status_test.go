package app

import (
	"strings"
	"testing"
	"time"
	"unsafe"

	"petiole/internal/admin"
	"petiole/internal/fleet"
	"petiole/sync/link"
)

func TestExportText(t *testing.T) {
	now := time.Unix(1000, 0)
	for _, c := range []struct {
		e    link.ExportStatus
		want string
	}{
		{link.ExportStatus{To: "PLANT", Active: true, Through: 7, Last: 7}, "to PLANT, hub has 7 of 7"},
		{link.ExportStatus{
			To: "PLANT", Active: true, Through: 7, Last: 17, LagMsgs: 10, LagBytes: 2048, LagAge: 90 * time.Second,
			MsgRate: 3.2, ByteRate: 512, Regressions: 1,
			Ledger:    fleet.Ledger{Lost: fleet.Losses{fleet.Dropped: {Msgs: 4}, fleet.Damaged: {Msgs: 1}}, Refused: fleet.Count{Msgs: 3}},
			LastError: "stream is full", LastErrorTime: now.Add(-time.Minute),
		}, "to PLANT, hub has 7 of 17, 10 behind (about 2.0 KiB, oldest 1m30s ago), 3.2 messages/s (512 B/s), " +
			"5 lost (4 dropped by a limit at the edge, 1 damaged on the edge's disk, 3 refused), history cut 1 time, last error 1m0s ago: stream is full"},
		{link.ExportStatus{To: "PLANT", Failing: true, LastError: "stream is full"}, "to PLANT, hub has 0 of 0, stream is full"},
		// It went on after that, and the hub is not there now.
		{
			link.ExportStatus{To: "PLANT", LastError: "stream is full", LastErrorTime: now.Add(-time.Hour)},
			"to PLANT, hub has 0 of 0, last error 1h0m0s ago: stream is full",
		},
	} {
		if got := exportText(&c.e, now); got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
	}
}

// Whoever looks for an edge that is not connected sees that the hub refuses it.
func TestStatusShowsRefusedEdges(t *testing.T) {
	var out strings.Builder
	st := admin.Status{Program: "hub", Edges: &link.HubStatus{Refused: 3, LastError: "wrong password of user \"plant\"", ErrorTime: time.Now()}}
	if err := writeStatus(&out, &st); err != nil {
		t.Fatal(err)
	}
	if want := `3 connections refused, the last 0s ago: wrong password of user "plant"`; !strings.Contains(out.String(), want) {
		t.Errorf("%s\nlacks %s", &out, want)
	}
}

// While the disk does not answer nothing is acknowledged, which looks like a
// program that hangs.
func TestStatusShowsADiskThatHangs(t *testing.T) {
	var out strings.Builder
	st := admin.Status{Program: "edge", JetStream: &admin.JetStream{Log: admin.WAL{Stalled: 8 * time.Second, Waiting: "fdatasync 0001.wal"}}}
	if err := writeStatus(&out, &st); err != nil {
		t.Fatal(err)
	}
	if want := "does not answer, for 8s so far (fdatasync 0001.wal)"; !strings.Contains(out.String(), want) {
		t.Errorf("%s\nlacks %s", &out, want)
	}
}

// in1970 returns t as a process has it that read the time while the clock stood in 1970:
// with the same monotonic reading. In that form a time has a bit that says so, 33 bits of
// seconds since 1885, and 30 bits of nanoseconds.
func in1970(t time.Time) time.Time {
	seconds := time.Date(1970, 1, 2, 0, 0, 0, 0, time.UTC).Sub(time.Date(1885, 1, 1, 0, 0, 0, 0, time.UTC)) / time.Second
	wall := (*uint64)(unsafe.Pointer(&t))
	*wall = 1<<63 | uint64(seconds)<<30 | *wall&(1<<30-1)
	return t
}
