package hub

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/base/retry"
	"petiole/internal/config"
	"petiole/internal/testkit/optest"
	"petiole/internal/testkit/testwait"
	"petiole/node"
	"petiole/node/ops/admin"
)

const clientsConfig = `listen: "127.0.0.1:-1"
accounts { ONE { users: [ { user: one, password: p } ], jetstream: enabled }, SYS { users: [ { user: sys, password: p } ] } }
system_account: SYS, authorization { timeout: 60 }`

// startNodes starts n hubs as one cluster. The first founds it, and each has a route to the
// previous one.
func startNodes(t *testing.T, n int) []*node.Node {
	t.Helper()
	var nodes []*node.Node
	route := "nodes: [n0]"
	for i := range n {
		node := startNode(t, i, route)
		nodes = append(nodes, node)
		route = fmt.Sprintf("routes: [ %q ]", clusterOf(node).Addr)
	}
	for _, node := range nodes {
		testwait.Until(t, "a whole cluster", func() bool { return len(clusterOf(node).Nodes) == n-1 })
	}
	return nodes
}

// startNode starts hub number i. The text in more is added to the `cluster` block of its
// configuration.
func startNode(t *testing.T, i int, more string) *node.Node {
	t.Helper()
	name := filepath.Join(t.TempDir(), fmt.Sprintf("n%d", i))
	text := fmt.Sprintf(`%s, server_name: n%d, server_tags: "az:%[2]d", jetstream { store_dir: %q }
cluster { name: C, listen: "127.0.0.1:-1", authorization { user: r, password: s3cret }, %s }`, clientsConfig, i, name, more)
	return startFile(t, name+".conf", text)
}

// startFile starts a hub whose configuration is text.
func startFile(t *testing.T, file, text string) *node.Node {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	node, err := node.Start(Program(), load(t, file), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := node.Stop(); err != nil {
			t.Error(err)
		}
	})
	return node
}

func load(t *testing.T, file string) *config.Config {
	t.Helper()
	cfg, err := config.Load(file, config.Hub)
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

func clusterOf(n *node.Node) *admin.Cluster { return n.Status().Cluster }

func userOf(t *testing.T, n *node.Node, user string) *nats.Conn {
	t.Helper()
	nc, err := nats.Connect(n.Broker.ClientURL(), nats.UserInfo(user, "p"), nats.Timeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	return nc
}

// The system account receives responses from all nodes, and their monitoring documents describe the
// replicas.
func TestHubsOfACluster(t *testing.T) {
	nodes := startNodes(t, 3)
	testwait.Until(t, "all nodes on the page", func() bool {
		shown := nodes[1].Hub().Nodes
		return len(shown) == 3 && shown[0].Name == "n1" && shown[1].Well && shown[2].Well
	})
	createStream(t, userOf(t, nodes[0], "one"), 3)
	sys := userOf(t, nodes[1], "sys")
	document(t, sys, "JSZ", `{"leader_only":true}`, `"meta_cluster":{"name":"C","leader":"n\d".*"cluster_size":3`)
	document(t, sys, "JSZ", `{"tags":["AZ:2"],"streams":true}`, `^{"server":{"name":"n2".*"ha_assets":1.*"name":"S".*"leader":"n\d".*"replicas":\[{.*},{`)
	document(t, sys, "HEALTHZ", `{"cluster":"C","account":"ONE","stream":"S"}`, `"status":"ok"`)
	for i, node := range nodes { // wait for each node's subscriptions too, which arrive after the node is listed
		marker := fmt.Sprint("marker.", i)
		if _, err := userOf(t, node, "sys").SubscribeSync(marker); err != nil {
			t.Fatal(err)
		}
		testwait.Until(t, "a node's subscriptions", func() bool { return nodes[1].Broker.Account().Named("SYS").HasInterest(marker) })
	}
	inbox := sys.NewInbox()
	sub, err := sys.SubscribeSync(inbox)
	if err != nil {
		t.Fatal(err)
	}
	if err := sys.PublishRequest("$SYS.REQ.SERVER.PING", inbox, nil); err != nil {
		t.Fatal(err)
	}
	for range nodes {
		if _, err := sub.NextMsg(testwait.Patience); err != nil {
			t.Fatal(err)
		}
	}
	if m, err := sub.NextMsg(50 * time.Millisecond); err == nil {
		t.Errorf("one more answer: %s", m.Data)
	}
}

// document requests a monitoring document through the system account until a response contains
// want.
func document(t *testing.T, sys *nats.Conn, name, options, want string) (doc string) {
	t.Helper()
	err := insist(patient(t), func(ctx context.Context) error {
		m, err := sys.RequestWithContext(ctx, "$SYS.REQ.SERVER.PING."+name, []byte(options))
		if err != nil {
			return err
		}
		if doc = string(m.Data); !regexp.MustCompile(want).MatchString(doc) {
			return errors.New(doc)
		}
		return nil
	})
	if err != nil {
		t.Fatalf("%s %s: want %s, got %v", name, options, want, err)
	}
	return doc
}

func patient(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Patience)
	t.Cleanup(cancel)
	return ctx
}

// createStream creates the stream S through a cluster node.
func createStream(t *testing.T, nc *nats.Conn, replicas int) {
	t.Helper()
	js, err := jetstream.New(nc)
	if err == nil {
		err = insist(patient(t), func(ctx context.Context) error {
			_, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "S", Replicas: replicas})
			return err
		})
	}
	if err != nil {
		t.Fatal(err)
	}
}

func startRegion(t *testing.T, name, remotes string) *node.Node {
	return startFile(t, filepath.Join(t.TempDir(), "hub.conf"), fmt.Sprintf(`%s, server_name: %s1, jetstream { store_dir: %q }
		gateway { name: %[2]s, listen: "127.0.0.1:-1", authorization { user: g, password: s3cret }, gateways: [%[4]s] }`,
		clientsConfig, name, t.TempDir(), remotes))
}

// Two hubs without cluster blocks connect by gateways. Each is a cluster of one.
func TestGateways(t *testing.T) {
	east := startRegion(t, "east", "")
	west := startRegion(t, "west", fmt.Sprintf("{ name: east, url: %q }", east.Status().Gateways.Addr))
	createStream(t, userOf(t, east, "one"), 1)
	sys := userOf(t, west, "sys")
	document(t, sys, "GATEWAYZ", `{"cluster":"west"}`, `"outbound_gateways":{"east":{"configured":true,"connection":{"name":"east1"`)
	document(t, sys, "STATSZ", `{"cluster":"east"}`, `"inbound_connections":1}],"active_servers":2`)
	document(t, sys, "JSZ", `{"leader_only":true}`, `"meta_cluster":{"name":"west","leader":"west1"`)
	if doc := document(t, sys, "JSZ", `{"cluster":"east"}`, `"streams":1`); strings.Contains(doc, "meta_cluster") {
		t.Errorf("the nats CLI would see two meta leaders: %s", doc)
	}
}

func TestReloadGatewayAddresses(t *testing.T) {
	east := startRegion(t, "east", "")
	west := startRegion(t, "west", fmt.Sprintf("{ name: east, url: %q }", startRegion(t, "other", "").Status().Gateways.Addr))
	next := load(t, west.Config().Path)
	next.Gateway.Remotes[0].Routes[0].Addr = east.Status().Gateways.Addr
	if changed, err := west.Reload(next); err != nil || fmt.Sprint(changed) != "[gateway.gateways]" {
		t.Fatalf("changed %v, %v", changed, err)
	}
	document(t, userOf(t, west, "sys"), "GATEWAYZ", `{"cluster":"west"}`, `"east":{"configured":true,"connection":{"name":"east1"`)
}

// A node is unhealthy until it is part of a cluster. If its configuration lacks the route to the
// other nodes, or misspells a name, a reload can correct that.
func TestReloadRoutes(t *testing.T) {
	first, second := startNode(t, 0, "nodes: [n0, n1]"), startNode(t, 1, "nodes: [m0, n1], routes: []")
	sys := userOf(t, second, "sys")
	document(t, sys, "HEALTHZ", "", `"status_code":503`)
	document(t, sys, "HEALTHZ", `{"js-meta-only":true}`, `"status_code":503`)
	document(t, sys, "HEALTHZ", `{"js-server-only":true}`, `"status":"ok"`)
	next := load(t, second.Config().Path)
	next.Cluster.Routes, next.Cluster.Nodes = []config.Route{{Addr: clusterOf(first).Addr}}, []string{"n0", "n1"}
	if changed, err := second.Reload(next); err != nil || fmt.Sprint(changed) != "[cluster.routes cluster.nodes]" {
		t.Fatalf("changed %v, %v", changed, err)
	}
	document(t, sys, "HEALTHZ", `{"server_name":"n1"}`, `"status":"ok"`)
}

// Replacing the files renews a node's certificate without a restart or a reload. The next reload
// still works, and names the renewal.
func TestRenewNodeCertificates(t *testing.T) {
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	renew := func() {
		t.Helper()
		private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		c := &x509.Certificate{
			SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
			IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
			ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		}
		der, err := x509.CreateCertificate(rand.Reader, c, c, private.Public(), private)
		if err != nil {
			t.Fatal(err)
		}
		pkcs8, err := x509.MarshalPKCS8PrivateKey(private)
		if err != nil {
			t.Fatal(err)
		}
		for name, b := range map[string]*pem.Block{cert: {Type: "CERTIFICATE", Bytes: der}, key: {Type: "PRIVATE KEY", Bytes: pkcs8}} {
			if err := os.WriteFile(name, pem.EncodeToMemory(b), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	renew()
	files := fmt.Sprintf("tls { cert_file: %q, key_file: %q, ca_file: %q }", cert, key, cert)
	first := startNode(t, 0, files)
	renew()
	second := startNode(t, 1, fmt.Sprintf("%s, routes: [ %q ]", files, clusterOf(first).Addr))
	testwait.Until(t, "nodes with new certificates", func() bool { return len(clusterOf(second).Nodes) == 1 })
	for _, want := range []string{"cluster.tls", ""} {
		if changed, err := first.Reload(load(t, first.Config().Path)); err != nil || strings.Join(changed, " ") != want {
			t.Errorf("reload: %q, %v; want %q", changed, err, want)
		}
	}
}

// All nodes resolve an operator's accounts and their imports, including nodes to which no client of
// the account has connected.
func TestImportAtOtherNodeOfOperator(t *testing.T) {
	op := optest.NewOperator(t)
	sys := op.Account("SYS")
	line := op.Account("LINE", func(c *jwt.AccountClaims) { c.Exports.Add(&jwt.Export{Subject: "line.>", Type: jwt.Stream}) })
	office := op.Account("OFFICE", func(c *jwt.AccountClaims) {
		c.Imports.Add(&jwt.Import{Account: line.Key, Subject: "line.>", LocalSubject: "factory.>", Type: jwt.Stream})
	})
	var clients []*nats.Conn
	route := ""
	for i, u := range []*optest.User{line.User("line"), office.User("office")} {
		file := filepath.Join(t.TempDir(), "hub.conf")
		text := fmt.Sprintf(`listen: "127.0.0.1:-1", server_name: n%d, jetstream { store_dir: %q }, operator: %s, system_account: %s, resolver: MEMORY, authorization { timeout: 60 }
			resolver_preload { %s: %s, %s: %s, %s: %s }, cluster { name: C, listen: "127.0.0.1:-1", %s }`,
			i, t.TempDir(), op.JWT, sys.Key, sys.Key, sys.JWT, line.Key, line.JWT, office.Key, office.JWT, route)
		node := startFile(t, file, text)
		route = fmt.Sprintf("routes: [ %q ]", clusterOf(node).Addr)
		nc, err := nats.Connect(node.Broker.ClientURL(), nats.UserCredentials(u.Creds()), nats.Timeout(testwait.Patience))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(nc.Close)
		clients = append(clients, nc)
	}
	sub, err := clients[1].SubscribeSync("factory.state")
	if err != nil {
		t.Fatal(err)
	}
	if err := clients[1].FlushTimeout(testwait.Patience); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "a message from the other node", func() bool {
		if err := clients[0].Publish("line.state", nil); err != nil {
			t.Fatal(err)
		}
		_, err := sub.NextMsg(10 * time.Millisecond)
		return err == nil
	})
}

// In operator mode a node loads an account only when it is needed. A node to which no client of the
// account has connected must still serve the account's stream when it becomes the stream's leader.
func TestHandOverOfOperatorsStream(t *testing.T) {
	op := optest.NewOperator(t)
	sys, shop := op.Account("SYS"), op.Account("SHOP", func(c *jwt.AccountClaims) {
		c.Limits.JetStreamLimits = jwt.JetStreamLimits{DiskStorage: -1, Streams: -1, Consumer: -1}
	})
	start := func(name, routes string) *node.Node {
		return startFile(t, filepath.Join(t.TempDir(), "hub.conf"), fmt.Sprintf(`listen: "127.0.0.1:-1", server_name: %s, jetstream { store_dir: %q }
			operator: %s, system_account: %s, resolver { type: full, dir: %q }, resolver_preload { %s: %s, %s: %s }
			authorization { timeout: 60 }, cluster { listen: "127.0.0.1:-1", nodes: [a, b], routes: [%s] }`,
			name, t.TempDir(), op.JWT, sys.Key, t.TempDir(), sys.Key, sys.JWT, shop.Key, shop.JWT, routes))
	}
	a := start("a", "")
	b := start("b", fmt.Sprintf("%q", clusterOf(a).Addr))
	nc, err := nats.Connect(b.Broker.ClientURL(), nats.UserCredentials(shop.User("till").Creds()), nats.Timeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	createStream(t, nc, 2)
	err = insist(patient(t), func(ctx context.Context) error {
		if err := b.Cluster().Leave(ctx); err != nil {
			return err
		}
		m, err := nc.RequestWithContext(ctx, "$JS.API.STREAM.INFO.S", nil)
		if err == nil && !strings.Contains(string(m.Data), `"leader":"a"`) {
			err = errors.New(string(m.Data))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// insist repeats a request until it succeeds. A cluster may drop requests during an election.
func insist(ctx context.Context, request func(context.Context) error) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		err := request(attempt)
		cancel()
		if err == nil || !retry.Sleep(ctx, 200*time.Millisecond) {
			return err
		}
	}
}

// A removed node serves no stream, so even the probe that ignores streams must fail.
func TestRemovedNodeIsNotReady(t *testing.T) {
	nodes := startNodes(t, 3)
	sys := userOf(t, nodes[0], "sys")
	document(t, sys, "HEALTHZ", `{"server_name":"n1"}`, `"status":"ok"`)
	document(t, sys, "HEALTHZ", `{"server_name":"n2"}`, `"status":"ok"`)
	if err := insist(patient(t), func(ctx context.Context) error {
		return nodes[0].Cluster().(*clusterMember).node.Cluster.RemoveNode(ctx, "n2")
	}); err != nil {
		t.Fatal(err)
	}
	document(t, userOf(t, nodes[2], "sys"), "HEALTHZ", `{"server_name":"n2","js-server-only":true}`, "was removed from the cluster")
	document(t, sys, "HEALTHZ", `{"server_name":"n0","js-server-only":true}`, `"status":"ok"`)
}
