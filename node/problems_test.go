//go:build !windows

package node

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/testkit/testwait"
	"petiole/node/ops/monitor"
)

// wantTrouble checks that the list has one problem with this text, or none if the text is empty.
func wantTrouble(t *testing.T, list health.List, text string) {
	t.Helper()
	if text == "" && len(list) > 0 || text != "" && (len(list) != 1 || !strings.Contains(list[0].Text, text)) {
		t.Errorf("the problems are %v, want %q", list, text)
	}
}

func troublesOf(n *Node) health.List { return n.Status().Conditions.Failing() }

func TestCheckFailsWhileClientsAreRefused(t *testing.T) {
	cert, key, _ := keyPair(t)
	n, _, _ := startNode(t, fmt.Sprintf("listen: \"127.0.0.1:-1\", tls { cert_file: %q, key_file: %q }", cert, key))
	wantTrouble(t, troublesOf(n), "")
	n.currentTLS().Certificates[0].Leaf.NotAfter = time.Date(2001, 2, 3, 0, 0, 0, 0, time.UTC)
	wantTrouble(t, troublesOf(n), "certificate of `tls`, which expired on 2001-02-03")
	leaf := n.currentTLS().Certificates[0].Leaf
	leaf.NotBefore, leaf.NotAfter = time.Now().Add(time.Hour), time.Now().Add(2*time.Hour)
	wantTrouble(t, troublesOf(n), "is not valid before")

	n, _, _ = startNode(t, `listen: "127.0.0.1:-1", max_connections: -1`)
	wantTrouble(t, troublesOf(n), "all clients are refused")

	n, _, _ = startNode(t, `listen: "127.0.0.1:-1", max_connections: 1`)
	wantTrouble(t, troublesOf(n), "")
	nc, err := nats.Connect(n.Broker.ClientURL(), nats.Timeout(time.Minute), nats.NoReconnect())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	wantTrouble(t, troublesOf(n), "raise max_connections")
	if err := n.Broker.LameDuck(t.Context(), time.Nanosecond, 0); err != nil {
		t.Fatal(err)
	}
	wantTrouble(t, troublesOf(n), "lame duck")
}

func TestMissingStoreIsUnhealthy(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "store")
	n, _, _ := startNode(t, fmt.Sprintf("listen: \"127.0.0.1:-1\"\njetstream { store_dir: %q }\n", dir))
	// The log fails if its directory is away while it allocates.
	testwait.Until(t, "the log's reserve", func() bool { return n.Engine.Stats().WAL.Spares >= 2 })
	rename := func(from, to, text string, want int) {
		t.Helper()
		if err := os.Rename(filepath.Join(dir, from), filepath.Join(dir, to)); err != nil {
			t.Fatal(err)
		}
		wantTrouble(t, troublesOf(n), text)
		if code, _, err := monitor.NewDocuments(n.source()).Health(nil); code != want {
			t.Errorf("/healthz returns %d (%v), want %d", code, err, want)
		}
	}
	rename("wal", "away", "directory is gone", http.StatusServiceUnavailable)
	rename("away", "wal", "", http.StatusOK)
}

func TestStrandedEdges(t *testing.T) {
	now := time.Now()
	york := fleet.Edge{Name: "york", Exports: []fleet.Export{{To: "SALES"}}}
	moved, revoked := york, york
	moved.Account, revoked.Revoked = "SHOPS", now
	reader := fleet.Edge{Name: "reader", Imports: []fleet.Import{{Stream: "SALES"}}}
	for name, c := range map[string]struct {
		report fleet.Report
		sinks  []config.Sink
		want   string
	}{
		"left behind":        {report: fleet.Report{Edges: []fleet.Edge{york}}, want: "edge york exports to stream SALES of account $G"},
		"moved":              {report: fleet.Report{Edges: []fleet.Edge{moved, revoked}}},
		"read by a sink":     {report: fleet.Report{Edges: []fleet.Edge{york}}, sinks: []config.Sink{{}}},
		"read by an edge":    {report: fleet.Report{Edges: []fleet.Edge{york, reader}}},
		"seen at the edge":   {report: fleet.Report{Here: "york", Edges: []fleet.Edge{york}}},
		"open invitation":    {report: fleet.Report{Invitations: []fleet.Invitation{{Name: "york", Expires: now.Add(time.Hour)}}}, want: "invitation of york"},
		"expired invitation": {report: fleet.Report{Invitations: []fleet.Invitation{{Name: "york", Expires: now}}}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := config.Default()
			cfg.Auth.Users, cfg.Sinks = []config.User{{Account: "SHOPS"}}, c.sinks
			c.report.Time = now
			wantTrouble(t, strandedEdges(cfg, &c.report), c.want)
		})
	}
}

func TestCertificatesBetweenServers(t *testing.T) {
	cert, _, _ := keyPair(t)
	n, _, _ := startNode(t, `listen: "127.0.0.1:-1"`)
	running := n.Config()
	defer n.conf.Store(running)
	expired := &config.TLS{Config: &tls.Config{Certificates: []tls.Certificate{{Leaf: &x509.Certificate{}}}}}
	for block, cfg := range map[string]*config.Config{
		"edges":     {Edges: &config.Edges{TLS: expired}},
		"leafnodes": {LeafNodes: config.LeafNodes{TLS: expired}},
		"cluster":   {Cluster: &config.Cluster{TLS: expired}},
		"gateway":   {Gateway: &config.Gateway{TLS: expired}},
	} {
		n.conf.Store(cfg)
		expired.CertFile = ""
		wantTrouble(t, certificateProblems(n.expiries()), "`"+block+" { tls }`, which expired")
		expired.CertFile = cert // a renewed file needs no reload
		wantTrouble(t, certificateProblems(n.expiries()), "")
	}
}

func TestLimitsOfAccountsAreProblems(t *testing.T) {
	conf := func(bytes, clients int, dir string) string {
		return fmt.Sprintf(`listen: "127.0.0.1:-1", jetstream { store_dir: %q }
			accounts { A { users: [{ user: a, password: p }], jetstream { max_file: %d }, limits { max_connections: %d } } }`, dir, bytes, clients)
	}
	dir := t.TempDir()
	n, load, _ := startNode(t, conf(2000, 1, dir))
	raise := func(bytes, clients int) {
		t.Helper()
		next, err := load(conf(bytes, clients, dir))
		if err == nil {
			_, err = n.Reload(next)
		}
		if err != nil {
			t.Fatal(err)
		}
		wantTrouble(t, troublesOf(n), "")
	}
	connect := func() (*nats.Conn, error) {
		return nats.Connect(n.Broker.ClientURL(), nats.UserInfo("a", "p"), nats.Timeout(testwait.Patience))
	}
	nc, err := connect()
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	wantTrouble(t, troublesOf(n), "")
	if second, err := connect(); err == nil {
		second.Close()
	}
	wantTrouble(t, troublesOf(n), "new clients of account A are refused")
	raise(2000, 2)

	js, err := nc.JetStream(nats.MaxWait(testwait.Patience))
	if err == nil {
		_, err = js.AddStream(&nats.StreamConfig{Name: "S"})
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.Publish("S", make([]byte, 3000)); err == nil {
		t.Fatal("the message is stored")
	}
	list := troublesOf(n)
	if wantTrouble(t, list, "streams of account A have reached its limit"); len(list) > 0 && list[0].Severity != health.Severe {
		t.Error("refused messages are not severe")
	}
	raise(9000, 2)
}

func TestWarningsInTheStatus(t *testing.T) {
	n, load, _ := startNode(t, `listen: "127.0.0.1:-1", authorization { token: "" }`)
	wantTrouble(t, troublesOf(n), "token: is empty")

	running := n.Config()
	defer n.conf.Store(running)
	open, err := load("port: 4222")
	if err != nil {
		t.Fatal(err)
	}
	n.conf.Store(open)
	if got := n.Status().ConfigWarnings; len(got) != 1 || !strings.Contains(got[0], "without a login") {
		t.Errorf("the warnings are %q", got)
	}
	wantTrouble(t, troublesOf(n), "")
}

func TestReloadsThatLeaveNoProblem(t *testing.T) {
	n, load, _ := startNode(t, head)
	if err := n.reload(func() (*config.Config, error) { return load(head + "pid_file: /does/not/exist/x.pid") }); err != nil {
		t.Error(err)
	}
	if err := n.reload(func() (*config.Config, error) { return nil, ErrNoFile }); err == nil {
		t.Error("reloaded without a file")
	}
	wantTrouble(t, troublesOf(n), "")
}

func TestBlockedLoadIsAbandoned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, err := loadInTime(func() (*config.Config, error) {
			<-t.Context().Done()
			return config.Default(), nil
		})
		if err == nil {
			t.Error("the load has succeeded")
		}
	})
}
