package config

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nkeys"

	"petiole/internal/fleet/plan"
)

func TestConsent(t *testing.T) {
	pair, _ := nkeys.CreateOperator(nkeys.AlgEd25519)
	key, _ := pair.PublicKey()
	saved, err := ParseChoices(LinkFile, Choices{Plan: plan.Ask, Logs: new(true), Upgrades: []string{key}}.Text())
	if l := saved.AddTo(plan.Local{}); err != nil || !l.SharesLogs() || !slices.Equal(l.Upgrades, []string{key}) {
		t.Errorf("read back: %+v, %v", l, err)
	}
	for _, none := range []string{"[]", "false"} {
		own, err := ParseChoices(LinkFile, []byte("link { logs: false, upgrades: "+none+" }"))
		if l := saved.AddTo(own.AddTo(plan.Local{})); err != nil || l.SharesLogs() || len(l.Upgrades) > 0 {
			t.Errorf("the edge's own %s does not win: %+v, %v", none, l, err)
		}
	}
	saved.SetConsent(Choices{Logs: new(false), Upgrades: []string{}})
	if text := string(saved.Text()); strings.Contains(text, "logs:") || strings.Contains(text, "upgrades:") {
		t.Errorf("earlier releases cannot read a withdrawal:\n%s", text)
	}
	for _, bad := range []string{"true", key[:55], "S" + key, "[{}]"} {
		if _, err := ParseChoices(LinkFile, []byte("link { upgrades: "+bad+" }")); err == nil || strings.Contains(err.Error(), key) {
			t.Errorf("upgrades: %s: %v", bad, err)
		}
	}
}

func TestSecrets(t *testing.T) {
	file := filepath.Join(t.TempDir(), "edge.conf")
	os.WriteFile(file, []byte(`
		authorization { users: [{user: u, password: s1}] }
		accounts { A { users: [{user: v, password: s2}] } }
		jetstream { store_dir: store }
		hub { urls: ["quic://hub:7423"], user: u, password: s3 }
		link { proxy: "http://u:s4@proxy:3128" }
		leafnodes { remotes: [{urls: ["nats-leaf://u:s5@a:7422", "nats-leaf://s6@b:7422"], account: A}] }`), 0o600)
	c, err := Load(file, Edge)
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(slices.Compact(slices.Sorted(slices.Values(c.Secrets()))), ""); got != "s1s2s3s4s5s6" {
		t.Error(got)
	}
}

func TestWithdrawConsent(t *testing.T) {
	running, hub := Default(), &JoinedHub{Choices: Choices{Logs: new(true), Upgrades: []string{"A", "B"}}}
	running.SetJoined(hub)
	next := running.WithdrawConsent(Consent{Upgrades: []string{"B", "C"}}).WithdrawConsent(running.Consent())
	for range 2 {
		if got := next.Consent(); got.Logs || !slices.Equal(got.Upgrades, []string{"B"}) {
			t.Errorf("left: %+v", got)
		}
		next.SetJoined(hub) // as for a new plan
	}
	if got := running.Consent(); !got.Logs || !slices.Equal(got.Upgrades, []string{"A", "B"}) {
		t.Errorf("the original has changed: %+v", got)
	}
}
