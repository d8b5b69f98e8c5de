package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"petiole/internal/fleet"
	"petiole/internal/fleet/release"
)

func TestProgressText(t *testing.T) {
	r := &fleet.Rollout{Version: "0.5.0", Pattern: "*", State: fleet.RolloutStopped}
	r.Add(fleet.RolloutEdge{Name: "depot", State: fleet.UpgradeDone})
	r.Add(fleet.RolloutEdge{Name: "kiosk", State: fleet.UpgradeFailed, Running: "0.4.0", Reason: "it crashed"})
	r.Add(fleet.RolloutEdge{Name: "Joe's bar", State: fleet.UpgradeFailed, Reason: "no result"})
	for i := range 5 {
		r.Add(fleet.RolloutEdge{Name: fmt.Sprint("store-", i), State: fleet.UpgradeWaiting, Reason: "it is offline"})
	}
	r.Former = []fleet.RolloutEdge{{Name: "van", Reason: "it hung"}}
	want := "0.5.0 for *: stopped; 1 done, 5 waiting, 2 failed\n" +
		"kiosk is back at 0.4.0: it crashed. See `hub edges logs kiosk --kept`.\n" +
		"Joe's bar has failed: no result. See `hub edges logs 'Joe'\\''s bar' --kept`.\n" +
		"van had failed before it was revoked or replaced: it hung.\n" +
		"store-0, store-1, store-2 and 2 more: waiting: it is offline\n" +
		"Continue with --resume, or give it up with --stop. Repeat the whole command to retry failed edges.\n"
	if got := progressText(r); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	r.Edges = []fleet.RolloutEdge{{Name: "kiosk", State: fleet.UpgradeFailed, Running: "0.5.0"}}
	if got := progressText(r); strings.Contains(got, "retry") || !strings.Contains(got, "higher version") {
		t.Errorf("after the confirmation:\n%s", got)
	}
}

// sign is the scripts' command that writes a release to the named file.
func sign() {
	var file bytes.Buffer
	seed, _, err := release.NewKey()
	m := release.Manifest{Version: "9.0.0", From: "0.4.0", Trial: release.DefaultTrial}
	err = errors.Join(err, release.Write(&file, m, seed, map[string][]byte{"linux-amd64": []byte("one"), "linux-arm64": []byte("two")}))
	if err := errors.Join(err, os.WriteFile(os.Args[1], file.Bytes(), 0o600)); err != nil {
		panic(err)
	}
}
