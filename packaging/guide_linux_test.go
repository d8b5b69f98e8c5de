package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"petiole/internal/testkit/tutorial"
)

const guide = "../docs/guide.md"

func TestGuideOnTwoMachines(t *testing.T) {
	if dir := os.Getenv(packagesHere); dir != "" {
		serveShell(t, dir)
		return
	}
	t.Parallel()
	if err := newReader(t, newCompany(t).at).Follow(t.Context(), guide); err != nil {
		t.Fatal(err)
	}
}

// Each task begins with a hub, and a shop that has sold one coffee: the first three steps of the guide.
func TestTasks(t *testing.T) {
	if dir := os.Getenv(packagesHere); dir != "" {
		serveShell(t, dir)
		return
	}
	pages, _ := filepath.Glob("../docs/tasks/*.md") // the pattern is well-formed
	text, err := os.ReadFile(guide)
	start, _, found := strings.Cut(string(text), "\n### 4. ")
	if err != nil || !found || len(pages) == 0 {
		t.Fatalf("found %d tasks, and the guide's fourth step: %v, %v", len(pages), found, err)
	}
	for _, page := range pages {
		t.Run(strings.TrimSuffix(filepath.Base(page), ".md"), func(t *testing.T) {
			t.Parallel()
			reader := newReader(t, newCompany(t).at)
			if err := reader.FollowText(t.Context(), start); err != nil {
				t.Fatal(err)
			}
			if err := reader.Follow(t.Context(), page); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// The README's commands run in an overlay of the repository, with a network of their own.
// Other tests cover its indented commands, which build packages and fetch the module.
func TestREADME(t *testing.T) {
	if os.Getenv(packagesHere) != "" {
		serveCheckout(t)
		return
	}
	t.Parallel()
	m := boot(t, "checkout")
	reader := newReader(t, func(string) *machine { return m })
	if err := reader.Follow(t.Context(), "../README.md"); err != nil {
		t.Fatal(err)
	}
	m.must(t, "curl -sf --noproxy '*' http://127.0.0.1:8223/")
	if err := reader.FollowText(t.Context(), restoreAfterREADME); err != nil {
		t.Fatal(err)
	}
}

// restoreAfterREADME restores the hub from a backup that lacks 20 sales.
const restoreAfterREADME = "```sh\n" + `hub storage backup backup
nats pub -J pos.sale 'sale {{Count}}' --count 20
hub reconcile --from today --wait 1m
hub --signal term
hub storage verify # repeat until the hub has stopped
mv "${XDG_STATE_HOME:?}/petiole/hub" lost
hub storage restore backup
hub -c hub.conf -l restored.log &
nats -s 127.0.0.1:4223 stream info SALES --json | grep '"messages": 21,' # repeat until the edge has sent them again
hub reconcile --from today --wait 1m` + "\n```\n"

// serveCheckout runs inside a machine that has the source and Go.
func serveCheckout(t *testing.T) {
	source, err := filepath.Abs("..")
	if err := errors.Join(err, unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")); err != nil {
		t.Fatal(err)
	}
	at := t.TempDir()
	paths, _ := toolPaths() // from the environment
	command(t, "sh", "-ec", `ip link set lo up; mount -t proc proc /proc
		mount -t tmpfs none "$0"; cd "$0"; mkdir changes work; ln -s "$2" nats
		mount -t overlay -o "lowerdir=$1,upperdir=$0/changes,workdir=$0/work" overlay "$1"
		rm -rf "$1/bin"`, at, source, paths[0])
	serveLines(t, source, append(os.Environ(), "PATH="+at+":"+os.Getenv("PATH"), "XDG_STATE_HOME="+at), func() {})
}

// newReader returns a reader who types on the machines that at returns.
func newReader(t *testing.T, at func(place string) *machine) *tutorial.Reader {
	terminals := make(map[*machine]*tutorial.Machine)
	return &tutorial.Reader{Patience: patience, Log: t.Output(), At: func(place string) *tutorial.Machine {
		m := at(place)
		if m != nil && terminals[m] == nil {
			terminals[m] = &tutorial.Machine{Name: m.name, Run: func(script string) (string, error) {
				r := m.run(t, script)
				if r.Error != "" {
					return r.Output, fmt.Errorf("%s\n%s", r.Error, r.Output)
				}
				return r.Output, nil
			}}
		}
		return terminals[m]
	}}
}
