//go:build !windows

package uplink

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"petiole/internal/config"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/storage/metadb"
	"petiole/sync/auth"
)

const head = "listen: \"127.0.0.1:-1\"\n"

// startNode runs p with a configuration file until the test ends.
func startNode(t *testing.T, p node.Program, text string) *node.Node {
	t.Helper()
	n, _ := startStoppable(t, p, text)
	return n
}

// startStoppable is startNode for a test that may stop the node earlier.
func startStoppable(t *testing.T, p node.Program, text string) (_ *node.Node, stop func()) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "edge.conf")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Load(path, config.Edge)
	if err != nil {
		t.Fatal(err)
	}
	n, err := node.Start(p, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		if err := n.Stop(); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	return n, stop
}

// An edge restores a damaged device key from its copy. Without a copy, it still serves its clients
// and reports the problem.
func TestDamagedDeviceKey(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "edge.conf")
	store := filepath.Join(dir, "store")
	conf := head + "jetstream { store_dir: \"" + store + "\" }\nhub { urls: [\"quic://127.0.0.1:9\"] }\nexports [ { stream: PLANT } ]\n"
	if err := os.WriteFile(path, []byte(conf), 0o600); err != nil {
		t.Fatal(err)
	}
	start := func() (*admin.Status, string) {
		t.Helper()
		cfg, err := config.Load(path, config.Edge)
		if err != nil {
			t.Fatal(err)
		}
		log, err := os.Create(filepath.Join(dir, "edge.log"))
		if err != nil {
			t.Fatal(err)
		}
		defer log.Close()
		n, err := node.Start(Edge(), cfg, slog.New(slog.NewTextHandler(log, nil)))
		if err != nil {
			t.Fatal(err)
		}
		st := n.Status()
		if err := n.Stop(); err != nil {
			t.Error(err)
		}
		if st.Hub == nil || len(st.Hub.Exports) != 1 || st.Hub.Exports[0].Stream != "PLANT" {
			t.Fatalf("status of the hub: %+v", st.Hub)
		}
		text, err := os.ReadFile(log.Name())
		if err != nil {
			t.Fatal(err)
		}
		return &st, string(text)
	}
	key := filepath.Join(store, auth.DeviceFile)
	damage := func() {
		t.Helper()
		b, err := os.ReadFile(key)
		if err != nil {
			t.Fatal(err)
		}
		b[10] ^= 0x80
		if err := os.WriteFile(key, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	first, _ := start()
	damage()
	st, log := start()
	if st.Hub.EdgeID != first.Hub.EdgeID || !strings.Contains(log, "restored from its copy") {
		t.Errorf("edge id %s, was %s; log:\n%s", st.Hub.EdgeID, first.Hub.EdgeID, log)
	}
	if st, log := start(); st.Hub.EdgeID != first.Hub.EdgeID || strings.Contains(log, "restored from its copy") {
		t.Errorf("second start: edge id %s, was %s; log:\n%s", st.Hub.EdgeID, first.Hub.EdgeID, log)
	}

	damage()
	db, err := metadb.Open(filepath.Join(store, "meta.db"))
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Put("export", metadb.KV{Key: "/device key"}); err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	st, log = start()
	if !strings.Contains(st.Hub.LastError, "device key is damaged") || !strings.Contains(st.Hub.Exports[0].LastError, "device key is damaged") {
		t.Errorf("status of the hub: %+v", st.Hub)
	}
	if st.JetStream == nil || st.ClientURL == "" || !strings.Contains(log, "device key is damaged") {
		t.Errorf("status %+v, log:\n%s", st, log)
	}
}

// The streams for an export's subjects must exist before clients can connect, because reconnecting
// clients publish at once, before the link has started.
func TestExportCapturesBeforeClientsConnect(t *testing.T) {
	streams := 0
	hooks := func(n *node.Node) node.Hooks {
		h := New(n).Hooks()
		h.StartLink = func() (*node.Link, error) {
			streams = len(n.Engine.Streams())
			return nil, nil
		}
		return h
	}
	startNode(t, node.Program{Hooks: hooks}, head+"jetstream { store_dir: \""+t.TempDir()+"\" }\nhub { urls: [\"quic://127.0.0.1:9\"] }\nexports [ { subjects: [\"pos.>\"], to: SALES } ]\n")
	if streams != 1 {
		t.Errorf("%d streams capture while clients can publish, want 1", streams)
	}
}
