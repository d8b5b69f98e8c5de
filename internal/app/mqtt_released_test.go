//go:build !windows

package app

import (
	"fmt"
	"path/filepath"
	"testing"

	"petiole/internal/broker"
	"petiole/internal/mqtt/mqtttest"
	"petiole/internal/ops/storagetool"
)

// The backup is that of a running edge of release 3560237. Its checkpoint has the messages "1", and its log the
// messages "2". The client "busy" has a message in flight, and "late" is connected, with a will.
func TestSessionsOfAnEarlierReleaseResume(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "store")
	if _, err := storagetool.Restore(t.Context(), "testdata/3560237/sessions.backup", dir, storagetool.RestoreOptions{Program: "edge"}); err != nil {
		t.Fatal(err)
	}
	n, _, _ := startNode(t, fmt.Sprintf(`listen: "127.0.0.1:-1", store_dir: %q, authorization { users: [{user: dev, password: p}] } %s`, dir, mqttBlock))
	eventually(t, "the will", func() bool { return queued(t, n, "away") == 3 })
	publisher := connectMQTT(t, n, broker.ConnMQTT, mqtttest.Connect{Username: "dev", Password: "p"})
	for _, c := range []struct{ id, topic, want string }{
		{"late", "jobs", ""}, {"member", "jobs", "1 2"}, {"away", "cmd/end", "1 2 gone"}, {"busy", "cmd/end", "1 2 gone"},
	} {
		wake(t, device(t, n, c.id, "dev", "p"), publisher, c.topic, c.want)
	}
}
