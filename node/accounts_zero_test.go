//go:build !windows

package node

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/testwait"
)

// With a limit of 0, an account can add no streams and no messages. Starting the server with that
// limit does not delete what the account has stored.
func TestZeroLimitKeepsStreams(t *testing.T) {
	dir := t.TempDir()
	for _, limit := range []int{-1, 0} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			n, _, _ := startNode(t, fmt.Sprintf(`listen: "127.0.0.1:-1", jetstream { store_dir: %q }
				accounts { A { users: [{ user: a, password: p }], jetstream { max_file: %d } } }`, dir, limit))
			nc, err := nats.Connect(n.Broker.ClientURL(), nats.UserInfo("a", "p"), nats.Timeout(testwait.Patience))
			if err != nil {
				t.Fatal(err)
			}
			defer nc.Close()
			js, err := nc.JetStream(nats.MaxWait(testwait.Patience))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := js.AddStream(&nats.StreamConfig{Name: fmt.Sprint("S", limit)}); (err != nil) != (limit == 0) {
				t.Errorf("a new stream: %v", err)
			}
			if _, err := js.Publish("S-1", []byte("kept")); (err != nil) != (limit == 0) {
				t.Errorf("a new message: %v", err)
			}
			if m, err := js.GetLastMsg("S-1", "S-1"); err != nil || m.Sequence != 1 || string(m.Data) != "kept" {
				t.Errorf("the stored message: %+v, %v", m, err)
			}
		})
	}
}
