package uplinkcli

import (
	"slices"
	"strings"
	"testing"

	"petiole/internal/config"
	"petiole/internal/fleet/release"
	"petiole/internal/ops/launcher"
	"petiole/storage/vfs/simfs"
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
