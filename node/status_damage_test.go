//go:build !windows

package node

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/testwait"
	"petiole/node/ops/admin"
	"petiole/sync/link"
)

func TestStatusNamesCompressionAndDamage(t *testing.T) {
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	n, _, _ := startNode(t, fmt.Sprintf("listen: \"127.0.0.1:-1\"\njetstream { store_dir: %q }\n", t.TempDir()))
	nc, err := nats.Connect(n.Broker.ClientURL())
	check(nc, err)
	defer nc.Close()
	js, err := nc.JetStream()
	check(js, err)
	check(js.AddStream(&nats.StreamConfig{Name: "S", Compression: nats.S2Compression}))
	for range 3 {
		check(js.Publish("S", make([]byte, 1000)))
	}
	check(nil, n.Engine.Checkpoint())
	if st := n.Status(); !st.JetStream.Streams[0].Compressed || len(st.Troubles()) > 0 {
		t.Fatalf("streams %+v, troubles %v", st.JetStream.Streams, st.Troubles())
	}

	files, err := filepath.Glob(filepath.Join(n.storeDir(), "streams", "*", "msgs.db"))
	check(files, err)
	content, err := os.ReadFile(files[0])
	check(content, err)
	f, err := os.OpenFile(files[0], os.O_WRONLY, 0)
	check(f, err)
	const zstdMagic = "\x28\xb5\x2f\xfd"
	check(f.Write(bytes.ReplaceAll(content, []byte(zstdMagic), []byte("rust"))))
	check(nil, f.Close())
	if _, err := js.GetMsg("S", 2); err == nil {
		t.Fatal("it is not damaged")
	}
	testwait.Until(t, "the check fails", func() bool {
		st := n.Status()
		return strings.Contains(fmt.Sprint(st.Troubles()), "stream S: Check the disk: damage has taken 3 of")
	})
	n.listener.Store(&Link{Describe: func(st *admin.Status) { st.Edges = &link.HubStatus{} }})
	defer n.listener.Store(nil)
	if st := n.Status(); !strings.Contains(fmt.Sprint(st.Troubles()), "damage has taken 3 of") {
		t.Fatalf("a hub with edges reports %v", st.Troubles())
	}
}
