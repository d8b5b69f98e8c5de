package main

import (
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
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/admin"
	"petiole/internal/app"
	"petiole/internal/config"
	"petiole/internal/operator/optest"
)

// startNodes starts hubs that belong to one cluster; each knows the one before it.
func startNodes(t *testing.T, n int) []*app.Node {
	t.Helper()
	var nodes []*app.Node
	route := ""
	for i := range n {
		node := startNode(t, i, route)
		nodes = append(nodes, node)
		route = fmt.Sprintf("routes: [ %q ]", clusterOf(node).Addr)
	}
	for _, node := range nodes {
		until(t, "a whole cluster", func() bool { return len(clusterOf(node).Nodes) == n-1 })
	}
	return nodes
}

// startNode starts hub number i, with more settings of its cluster.
func startNode(t *testing.T, i int, more string) *app.Node {
	t.Helper()
	name := filepath.Join(t.TempDir(), fmt.Sprintf("n%d", i))
	text := fmt.Sprintf(`
listen: "127.0.0.1:-1", server_name: n%d
jetstream { store_dir: %q }
accounts { ONE { users: [ { user: one, password: p } ], jetstream: enabled }, SYS { users: [ { user: sys, password: p } ] } }
system_account: SYS, authorization { timeout: 60 }
cluster { name: C, listen: "127.0.0.1:-1", authorization { user: r, password: s3cret }, %s }`, i, name, more)
	return startFile(t, name+".conf", text)
}

// startFile starts a hub whose configuration is text.
func startFile(t *testing.T, file, text string) *app.Node {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	node, err := app.Start(program(), load(t, file), slog.New(slog.DiscardHandler))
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

func clusterOf(n *app.Node) *admin.Cluster { return n.Status().Cluster }

func userOf(t *testing.T, n *app.Node, user string) *nats.Conn {
	t.Helper()
	nc, err := nats.Connect(n.Broker.ClientURL(), nats.UserInfo(user, "p"), nats.Timeout(patience))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	return nc
}

// A stream takes what clients of other nodes publish, and acknowledges it there; the system
// account hears all nodes.
func TestHubsOfACluster(t *testing.T) {
	nodes := startNodes(t, 3)
	if shown := nodes[1].Hub().Nodes; len(shown) != 3 || shown[0].Name != "n1" || !shown[1].Well || !shown[2].Well {
		t.Errorf("the page shows the nodes %+v", shown)
	}
	at, far := userOf(t, nodes[0], "one"), userOf(t, nodes[2], "one")
	js, err := jetstream.New(at, jetstream.WithDefaultTimeout(patience))
	if err != nil {
		t.Fatal(err)
	}
	s, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
	if err != nil {
		t.Fatal(err)
	}
	there, err := jetstream.New(far, jetstream.WithDefaultTimeout(patience))
	if err != nil {
		t.Fatal(err)
	}
	for seq := uint64(1); seq <= 10; seq++ {
		ack, err := there.Publish(t.Context(), "s.x", fmt.Append(nil, seq))
		for errors.Is(err, jetstream.ErrNoStreamResponse) { // what the first node wants is still on its way
			ack, err = there.Publish(t.Context(), "s.x", fmt.Append(nil, seq))
		}
		if err != nil || ack.Sequence != seq {
			t.Fatalf("%v, %v", ack, err)
		}
	}
	c, err := s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "C", DeliverSubject: ""})
	if err != nil {
		t.Fatal(err)
	}
	for seq := 1; seq <= 10; seq++ {
		m, err := c.Next(jetstream.FetchMaxWait(patience))
		if err != nil || string(m.Data()) != fmt.Sprint(seq) {
			t.Fatalf("%v, %v", m, err)
		}
	}

	sys := userOf(t, nodes[1], "sys")
	for i, node := range nodes { // a node is listed before its subscriptions have arrived
		marker := fmt.Sprint("marker.", i)
		if _, err := userOf(t, node, "sys").SubscribeSync(marker); err != nil {
			t.Fatal(err)
		}
		until(t, "a node's subscriptions", func() bool { return nodes[1].Broker.Account().Named("SYS").HasInterest(marker) })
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
		if _, err := sub.NextMsg(patience); err != nil {
			t.Fatal(err)
		}
	}
	if m, err := sub.NextMsg(50 * time.Millisecond); err == nil {
		t.Errorf("one more answer: %s", m.Data)
	}
}

// Nodes may have streams and consumers of the same names. An acknowledgement is for that one
// which has delivered the message.
func TestAcknowledgeAtOneNode(t *testing.T) {
	nodes := startNodes(t, 2)
	var messages []jetstream.Msg
	var consumers []jetstream.Consumer
	var clients []*nats.Conn
	for i, node := range nodes {
		nc := userOf(t, node, "one")
		js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(patience))
		if err != nil {
			t.Fatal(err)
		}
		subject := fmt.Sprintf("s%d", i) // each has messages of its own, under the same numbers
		if _, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{subject}}); err != nil {
			t.Fatal(err)
		}
		c, err := js.CreateConsumer(t.Context(), "S", jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := js.Publish(t.Context(), subject, nil); err != nil {
			t.Fatal(err)
		}
		m, err := c.Next(jetstream.FetchMaxWait(patience))
		if err != nil {
			t.Fatal(err)
		}
		messages, consumers, clients = append(messages, m), append(consumers, c), append(clients, nc)
	}
	if err := messages[0].DoubleAck(t.Context()); err != nil {
		t.Fatal(err)
	}
	// What the same client publishes next arrives behind the acknowledgement.
	sub, err := clients[1].SubscribeSync("next")
	if err != nil {
		t.Fatal(err)
	}
	if err := clients[1].Flush(); err != nil {
		t.Fatal(err)
	}
	until(t, "a subscriber at the other node", func() bool {
		if err := clients[0].Publish("next", nil); err != nil {
			t.Fatal(err)
		}
		_, err := sub.NextMsg(10 * time.Millisecond)
		return err == nil
	})
	for i, want := range []int{0, 1} {
		if info, err := consumers[i].Info(t.Context()); err != nil || info.NumAckPending != want {
			t.Errorf("node %d waits for %d acknowledgements, want %d (%v)", i, info.NumAckPending, want, err)
		}
	}
}

// Certificates of nodes are renewed by replacing their files: neither a restart nor a reload is
// needed, and what else has changed can be reloaded.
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
	until(t, "nodes with new certificates", func() bool { return len(clusterOf(second).Nodes) == 1 })
	if _, err := first.Reload(load(t, first.Config().Path)); err != nil {
		t.Errorf("reload: %v", err)
	}
}

// An operator's accounts are known at all nodes, and so is what they import, also where none of
// their clients has ever been.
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
		text := fmt.Sprintf(`listen: "127.0.0.1:-1", server_name: n%d, jetstream { store_dir: %q }, operator: %s, system_account: %s, resolver: MEMORY
			resolver_preload { %s: %s, %s: %s, %s: %s }, cluster { name: C, listen: "127.0.0.1:-1", %s }`,
			i, t.TempDir(), op.JWT, sys.Key, sys.Key, sys.JWT, line.Key, line.JWT, office.Key, office.JWT, route)
		node := startFile(t, file, text)
		route = fmt.Sprintf("routes: [ %q ]", clusterOf(node).Addr)
		nc, err := nats.Connect(node.Broker.ClientURL(), nats.UserCredentials(u.Creds()), nats.Timeout(patience))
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
	if err := clients[1].Flush(); err != nil {
		t.Fatal(err)
	}
	until(t, "a message from the other node", func() bool {
		if err := clients[0].Publish("line.state", nil); err != nil {
			t.Fatal(err)
		}
		_, err := sub.NextMsg(10 * time.Millisecond)
		return err == nil
	})
}
