package cli

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/node"
	"petiole/node/ops/admin"
)

func TestCheckStatus(t *testing.T) {
	stream := func(state string) *admin.JetStream {
		return &admin.JetStream{Streams: []admin.Stream{{Name: "OK"}, {Name: "SALES", State: state, Reason: "why"}}}
	}
	edges := health.List{health.Other.New("edge store-42: Call the shop.")}
	for name, tc := range map[string]struct {
		st   admin.Status
		code int
		want string
	}{
		"well":    {admin.Status{Program: "edge", JetStream: stream("")}, node.ExitOK, "edge is well\n"},
		"resting": {admin.Status{JetStream: stream("resting")}, node.ExitFailure, "stream SALES rests: why [stream_resting]\n"},
		"damaged": {admin.Status{JetStream: stream("quarantined"), Conditions: edges}, node.ExitNotWell, "stream SALES is out of service: why [stream_offline]\nedge store-42: Call the shop. [other]\n"},
		"full":    {admin.Status{JetStream: &admin.JetStream{Space: admin.Space{Full: true, Reason: "why"}}}, node.ExitNotWell, "the disk is full, messages are refused until there is room: why [disk_full]\n"},
		"limited": {admin.Status{JetStream: &admin.JetStream{Limit: "max_file"}}, node.ExitNotWell, "messages are refused, because streams have reached their limit: raise max_file, or delete or purge streams [store_limit]\n"},
		"stalled": {admin.Status{JetStream: &admin.JetStream{Log: admin.WAL{Stalled: 7 * time.Second, Waiting: "fsync 1.wal"}}}, node.ExitNotWell, "the disk does not answer, for 7s so far (fsync 1.wal): nothing is acknowledged until it does [disk_stalled]\n"},
		"reload":  {admin.Status{Refused: &admin.Refused{Reasons: []string{"a", "b"}}}, node.ExitFailure, "the previous configuration is in force, because the reload failed: a [reload_refused]\nthe previous configuration is in force, because the reload failed: b [reload_refused]\n"},
		"copy": {
			admin.Status{JetStream: &admin.JetStream{Streams: []admin.Stream{{Name: "ALL", Copies: []admin.Copy{{Origin: "A"}, {Origin: "B", Error: "why"}}}}}},
			node.ExitFailure, "stream ALL does not copy B: why [copy_failing]\n",
		},
		"attended": {admin.Status{Conditions: edges}, node.ExitFailure, "edge store-42: Call the shop. [other]\n"},
	} {
		tc.st.Conditions = append(tc.st.PartConditions(), tc.st.Conditions...)
		var out strings.Builder
		if err := checkStatus(&out, &tc.st, false); node.ExitCode(err) != tc.code || out.String() != tc.want {
			t.Errorf("%s: code %d, %q", name, node.ExitCode(err), out.String())
		}
	}
	var out strings.Builder
	if err := checkStatus(&out, &admin.Status{}, true); err != nil || out.String() != "[]\n" {
		t.Errorf("%v, %q", err, out.String())
	}
}
