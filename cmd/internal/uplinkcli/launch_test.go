package uplinkcli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"petiole/internal/config"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/release"
	"petiole/internal/testkit/simfs"
	"petiole/node/ops/launcher"
)

func TestReleaseGetsOnlyTheEdgesVariables(t *testing.T) {
	for name, want := range map[string]bool{"PETIOLE_JOIN": true, "PETIOLE_PASSWORD": false, "PETIOLE_OTHER": false} {
		t.Setenv(name, "x")
		if got := slices.Contains(rootCommand{}.environment(), name+"=x"); got != want {
			t.Errorf("%s: passed on: %v", name, got)
		}
	}
}

func TestEndsTrial(t *testing.T) {
	store, hash := launcher.Store{FS: simfs.New(1), Root: "/store"}, strings.Repeat("a", 64)
	if err := store.FS.MkdirAll(store.Path("")); err != nil {
		t.Fatal(err)
	}
	program := release.Program{Platform: "linux-amd64", Size: 1, Hash: hash, UnpackedSize: 1, UnpackedHash: hash}
	for _, c := range []struct {
		step launcher.Step
		keys []string
		ends bool
	}{
		{launcher.Tried, []string{"new"}, true},
		{launcher.Tried, []string{}, true},
		{launcher.Tried, []string{"new", "old"}, false},
		{launcher.Tried, nil, false},
		{launcher.Confirmed, []string{"new"}, false},
	} {
		err := store.Save(launcher.State{Upgrade: launcher.Upgrade{Step: c.step, Key: "old", Release: launcher.Release{Version: "2.0.0", Program: program}}})
		if got := endsTrial(store, config.Choices{Upgrades: c.keys}); err != nil || got != c.ends {
			t.Errorf("%+v: %v, %v", c, got, err)
		}
	}
}

func TestJoiningAnotherHubWithdrawsTheKeys(t *testing.T) {
	cfg := &config.Config{JetStream: config.JetStream{StoreDir: t.TempDir()}}
	token := func(digit string) *invite.Token {
		return &invite.Token{URLs: []string{"quic://hub:7422"}, Pins: []string{"sha256:" + strings.Repeat(digit, 64)}}
	}
	joined := (&invite.Welcome{Name: "shop"}).Config(token("a"))
	if err := os.WriteFile(filepath.Join(cfg.JetStream.StoreDir, config.JoinedFile), joined, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		hub              string
		own, given, want []string
	}{
		{hub: "a"},
		{hub: "a", given: []string{"new"}, want: []string{"new"}},
		{hub: "b", want: []string{}},
		{hub: "b", own: []string{"old"}},
	} {
		cfg.Link.Upgrades = c.own
		if got := keysAfterJoin(cfg, token(c.hub), config.Choices{Upgrades: c.given}).Upgrades; !slices.Equal(got, c.want) || (got == nil) != (c.want == nil) {
			t.Errorf("%+v: %#v", c, got)
		}
	}
}
