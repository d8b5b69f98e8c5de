//go:build !windows

package node

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/config"
	"petiole/internal/testkit/testwait"
)

// A reload enables or disables the system account's services. The system account's users can also
// request a reload.
func TestSystemAccountChanges(t *testing.T) {
	const before = `
listen: "127.0.0.1:-1"
accounts { HEAD { users: [ { user: boss, password: p } ] } }
`
	n, load, _ := startNode(t, before)
	boss, err := nats.Connect(n.Broker.ClientURL(), nats.UserInfo("boss", "p"), nats.Timeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer boss.Close()
	answered := func(subj string) bool {
		t.Helper()
		_, err := boss.Request(subj, nil, time.Minute)
		if err != nil && !errors.Is(err, nats.ErrNoResponders) {
			t.Fatal(err)
		}
		return err == nil
	}
	for _, text := range []string{before + "system_account: HEAD", before, before + "system_account: HEAD"} {
		cfg, err := load(text)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := n.Reload(cfg); err != nil {
			t.Fatal(err)
		}
		if is, want := answered("$SYS.REQ.SERVER.PING.VARZ"), text != before; is != want {
			t.Errorf("%s\nanswered: %v, want %v", text, is, want)
		}
		if !answered("$SYS.REQ.SERVER.PING.CONNZ") || !answered("$SYS.REQ.USER.INFO") {
			t.Errorf("%s\nwhat everybody may ask is not answered", text)
		}
	}
	again := func() (*config.Config, error) { return load(before) }
	n.load.Store(&again)
	if !answered("$SYS.REQ.SERVER." + n.Broker.ID() + ".RELOAD") {
		t.Error("RELOAD is not answered")
	}
	if n.Config().SystemAccount != "" || answered("$SYS.REQ.SERVER.PING.VARZ") {
		t.Error("RELOAD has reloaded nothing")
	}
}
