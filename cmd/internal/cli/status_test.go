package cli

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

func TestExportText(t *testing.T) {
	now := time.Unix(1000, 0)
	for _, c := range []struct {
		e    transfer.ExportStatus
		want string
	}{
		{transfer.ExportStatus{To: "PLANT", Active: true, Through: 7, Last: 7}, "to PLANT, hub has 7 of 7"},
		{transfer.ExportStatus{
			To: "PLANT", Active: true, Through: 7, Last: 17, LagMsgs: 10, LagBytes: 2048, LagAge: 90 * time.Second,
			MsgRate: 3.2, ByteRate: 512, Regressions: 1,
			Ledger:    fleet.Ledger{Lost: fleet.Losses{fleet.Dropped: {Msgs: 4}, fleet.Damaged: {Msgs: 1}}, Refused: fleet.Count{Msgs: 3}},
			LastError: "stream is full", LastErrorTime: now.Add(-time.Minute),
		}, "to PLANT, hub has 7 of 17, 10 behind (about 2.0 KiB, oldest 1m30s ago), 3.2 messages/s (512 B/s), " +
			"5 lost (4 dropped by a limit at the edge, 1 damaged on the edge's disk, 3 refused), history cut 1 time, last error 1m0s ago: stream is full"},
		{transfer.ExportStatus{To: "PLANT", Failing: true, LastError: "stream is full"}, "to PLANT, hub has 0 of 0, stream is full"},
		// The export has recovered from this error since. Its current obstacle is that the hub is
		// disconnected.
		{
			transfer.ExportStatus{To: "PLANT", LastError: "stream is full", LastErrorTime: now.Add(-time.Hour)},
			"to PLANT, hub has 0 of 0, last error 1h0m0s ago: stream is full",
		},
	} {
		if got := exportText(&c.e, now); got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
	}
}

// The hub's status shows refused edges, which explains why an edge is not connected.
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

// The status reports a stalled disk. Without that, the missing acknowledgements would look like a
// hung program.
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

func TestClusterStatus(t *testing.T) {
	st := &admin.Status{
		ServerName: "a",
		Cluster:    &admin.Cluster{},
		Gateways:   &admin.Gateways{Missing: []admin.MissingGateway{{Cluster: "west", Reason: "why"}}},
		Replication: &admin.Replication{
			Founded: true,
			Log:     admin.ReplicaLog{ArchiveBytes: 4 << 30},
			Members: []admin.Member{{Name: "a", Replicas: 1, Leads: 1, Tags: []string{"ssd"}}, {Name: "b", Replicas: 1, Draining: true}},
			Meta:    admin.Group{Replicas: []admin.Replica{{Node: "b", State: admin.ReplicaOffline, Lag: 9}}},
			Streams: []admin.Group{{Account: "SHOP", Name: "SALES", Leader: "a", Commit: 9, Wanted: 4, Replicas: []admin.Replica{
				{Node: "a", State: admin.ReplicaCurrent},
				{Node: "b", State: admin.ReplicaBehind, Index: 5, Lag: 4, Learner: true},
				{Node: "c", State: admin.ReplicaBehind, Index: 1, Lag: 8, Copied: 1 << 30, CopyBytes: 4 << 30},
			}}},
			Troubles: []admin.Trouble{{Severe: true, Text: "no leader", Code: health.NoLeader}},
		},
	}
	st.Conditions = st.ClusterConditions()
	const problems = "no leader [no_leader]\ncluster west is not connected (why): check the network and `gateways`; if it is gone for good, remove it from `gateways` and restart each node [gateway_down]\n"
	var out strings.Builder
	if err := writeStatus(&out, st); err != nil || !strings.HasSuffix(out.String(), `
NODE  STREAMS  LEADS  TAGS  CONNECTION
a     1        1      ssd   this node
b     1        0      -     not connected, draining

STREAM      LEADER  INDEX  REPLICAS
(metadata)  none    -      b offline
SHOP/SALES  a       9      a current, b behind (lag 4) (no vote), c behind (copying, 1.0 of 4.0 GiB), 1 missing

This node keeps 4.0 GiB on disk for replicas that are behind.

PROBLEMS
`+problems) {
		t.Errorf("%v\n%s", err, &out)
	}
	out.Reset()
	if err := checkStatus(&out, st, false); node.ExitCode(err) != node.ExitNotWell || out.String() != problems {
		t.Errorf("code %d\n%s", node.ExitCode(err), &out)
	}
}

func TestBytes(t *testing.T) {
	for n, want := range map[uint64]string{0: "0 B", 1023: "1023 B", 1024: "1.0 KiB", 1536: "1.5 KiB", 1 << 30: "1.0 GiB", 1 << 63: "8.0 EiB"} {
		if got := Bytes(n); got != want {
			t.Errorf("%d: %s, want %s", n, got, want)
		}
	}
}

func TestStatusShowsRestingStreams(t *testing.T) {
	var out strings.Builder
	st := admin.Status{JetStream: &admin.JetStream{Streams: []admin.Stream{{Account: "LINE", Name: "S", State: "resting", Reason: "why"}}}}
	if err := writeStatus(&out, &st); err != nil || !strings.Contains(out.String(), "stream LINE/S  empty, last was 0, resting: why") {
		t.Errorf("%v\n%s", err, &out)
	}
}
