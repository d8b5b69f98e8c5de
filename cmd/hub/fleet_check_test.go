package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/fleetfile"
	"petiole/node"
)

func TestFleetCheckWithoutAHub(t *testing.T) {
	for _, c := range []struct {
		groups, want string
		code         int
	}{
		{``, "", 0},
		{`{ edges: [Köln, "東京", "St. Ives", Köln, "s-*"], account: A, prefix: "{name}", live: [{ down: c }] }`, `^\{\[\] \[\]\}`, 0},
		{`{ edges: ["*"], exports: [A] }, { edges: [ely, "s-*"], exports: [B] }`, `earlier group: ely, s-\*`, 0},
		{`{ edges: ["*"], exports: [A] }, { edges: ["*"], exports: [B] }`, `can never match.*: \*;`, 0},
		{`{ edges: ["s*"], exports: [A] }, { edges: [ely, "s-*-x", "*s"], exports: [B] }`, `can never match.*: s-\*-x;`, 0},
		{`{ edges: ["s-*", ely], exports: [A] }, { edges: ["s*", "ely*", "*"], exports: [B] }`, `^\{\[\] \[\]\}`, 0},
		{`{ edges: [york-7, hull-7], prefix: "s{n}", exports: [A] }`, "shares the prefix s7", 0},
		{`{ edges: [a], prefix: "{nme}", exports: [A] }, { edges: [b], prefix: "{N}", exports: [A] }`, `(?s)\{nme\}.*\{N\}`, 78},
		{`{ edges: [ely], prefix: "s{n}", exports: [A] }, { edges: [hub], link { manage: true } }`, `(?s)"ely" does not end.*"hub" is reserved`, 78},
		{`{ edges: ["*-north"], prefix: "s{n}", exports: [A] }`, "ends with a number", 78},
		{`{ edges: ["a b", a_b], prefix: "{name}", live: [{ down: c }] }`, "would both be", 78},
	} {
		path := filepath.Join(t.TempDir(), "fleet.conf")
		if err := os.WriteFile(path, []byte("groups: ["+c.groups+"]\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		file, _, err := fleetfile.Read(path)
		if err != nil {
			t.Fatal(err)
		}
		result, err := planning.CheckFile(t.Context(), file, false)
		if got := fmt.Sprint(result, err); node.ExitCode(err) != c.code || !regexp.MustCompile(c.want).MatchString(got) {
			t.Errorf("%s: got %s, want %s and code %d", c.groups, got, c.want, c.code)
		}
	}
}

func TestFleetCheckExitCodes(t *testing.T) {
	some := make([]change.Summary, 1)
	for r, want := range map[*planning.FleetResult]int{
		{Changes: some}:                             0,
		{Needs: []string{"--yes"}}:                  3,
		{Needs: []string{"--overwrite", "--yes"}}:   4,
		{Needs: []string{"--force", "--overwrite"}}: 5,
		{Needs: []string{"--skip-unready"}}:         5,
		{RiskyChanges: some, Refusals: some}:        1,
	} {
		if got := node.ExitCode(missingFlags(r, false)); got != want {
			t.Errorf("%+v: got %d, want %d", r, got, want)
		}
	}
}
