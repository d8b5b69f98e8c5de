package node

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/config"
	"petiole/node/ops/admin"
)

// Streams keep their messages when accounts are added or removed, across restarts too. The status
// marks the streams whose account is gone.
func TestStreamsStayWithTheirAccounts(t *testing.T) {
	dir := t.TempDir()
	without := "listen: \"127.0.0.1:-1\"\njetstream { store_dir: \"" + filepath.Join(dir, "store") + "\" }\n" +
		"authorization { timeout: 60, users: [ { user: till, password: p } ] }\n"
	with := without + "accounts { LINE { jetstream: true, users: [ { user: plc, password: p } ] } }\n"
	load := func(text string) *config.Config {
		t.Helper()
		path := filepath.Join(dir, "edge.conf")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, err := config.Load(path, config.Edge)
		if err != nil {
			t.Fatal(err)
		}
		return cfg
	}
	start := func(text string) *Node {
		t.Helper()
		n, err := Start(Program{Program: config.Edge}, load(text), slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	// publish stores a message as the user, and expects it to get sequence want.
	publish := func(n *Node, user string, want uint64) {
		t.Helper()
		nc, err := nats.Connect(n.Broker.ClientURL(), nats.UserInfo(user, "p"), nats.Timeout(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		js, err := nc.JetStream(nats.MaxWait(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		if want == 1 {
			if _, err := js.AddStream(&nats.StreamConfig{Name: "S", Subjects: []string{"s"}}); err != nil {
				t.Fatal(err)
			}
		}
		if ack, err := js.Publish("s", nil); err != nil || ack.Sequence != want {
			t.Errorf("%s: %+v, %v, want %d", user, ack, err, want)
		}
	}
	rests := func(n *Node, want bool) {
		t.Helper()
		streams := n.Status().JetStream.Streams
		i := slices.IndexFunc(streams, func(s admin.Stream) bool { return s.Label() == "LINE/S" })
		if i < 0 || (streams[i].State == "resting" && strings.HasPrefix(streams[i].Reason, "account LINE has no JetStream")) != want {
			t.Errorf("the account's streams rest: %t\n%+v", want, streams)
		}
	}
	n := start(without)
	publish(n, "till", 1)
	for _, step := range []func(){
		func() {}, // restart with a new account
		func() { publish(n, "plc", 1); rests(n, false) },
		func() {
			if _, err := n.Reload(load(without)); err != nil {
				t.Fatal(err)
			}
			rests(n, true)
		},
	} {
		if err := n.Stop(); err != nil {
			t.Fatal(err)
		}
		n = start(with)
		step()
	}
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}
	n = start(without)
	rests(n, true)
	publish(n, "till", 2)
	if _, err := n.Reload(load(with)); err != nil {
		t.Fatal(err)
	}
	publish(n, "plc", 2)
	rests(n, false)
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}
}
