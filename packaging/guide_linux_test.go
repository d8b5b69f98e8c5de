package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"petiole/internal/testkit/tutorial"
)

func TestGuideOnTwoMachines(t *testing.T) {
	if dir := os.Getenv(packagesHere); dir != "" {
		serveShell(t, dir)
		return
	}
	t.Parallel()
	hub, shop := twoMachines(t)
	if hub.run(t, "command -v pg_createcluster && command -v mosquitto_pub && command -v curl").Error != "" {
		t.Skip("needs Debian's postgresql, mosquitto-clients and curl")
	}
	// Empty directories hide the databases of the real machine.
	hub.must(t, `mount -t tmpfs none /etc/postgresql && mount -t tmpfs none /var/lib/postgresql &&
		v=$(ls /usr/lib/postgresql | tail -n 1) && pg_createcluster -o dynamic_shared_memory_type=sysv $v main &&
		pg_ctlcluster --skip-systemctl-redirect $v main start`)
	for _, m := range []*machine{hub, shop} {
		m.must(t, "ln -sfn /packages "+tutorial.Packages)
	}
	follow(t, "../docs/guide.md", map[string]*machine{"at the hub": hub, "in the shop": shop})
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
	follow(t, "../README.md", map[string]*machine{"": m})
	m.must(t, "curl -sf --noproxy '*' http://127.0.0.1:8223/")
}

// serveCheckout runs inside a machine that has the source and Go.
func serveCheckout(t *testing.T) {
	source, err := filepath.Abs("..")
	if err := errors.Join(err, unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")); err != nil {
		t.Fatal(err)
	}
	at := t.TempDir()
	command(t, "sh", "-ec", `ip link set lo up; mount -t proc proc /proc
		mount -t tmpfs none "$0"; cd "$0"; mkdir changes work; ln -s "$2" nats
		mount -t overlay -o "lowerdir=$1,upperdir=$0/changes,workdir=$0/work" overlay "$1"
		rm -rf "$1/petiole-edge" "$1/petiole-hub" "$1/bin"`, at, source, os.Getenv(cliHere))
	serveLines(t, source, append(os.Environ(), "PATH="+at+":"+os.Getenv("PATH")), func() {})
}

// follow does what a page says, on the machines that its blocks name.
func follow(t *testing.T, page string, machines map[string]*machine) {
	places := make(map[string]*tutorial.Machine)
	for place, m := range machines {
		places[place] = &tutorial.Machine{Name: m.name, Run: func(script string) (string, error) {
			r := m.run(t, script)
			if r.Error != "" {
				return r.Output, fmt.Errorf("%s\n%s", r.Error, r.Output)
			}
			return r.Output, nil
		}}
	}
	reader := tutorial.Reader{At: func(place string) *tutorial.Machine { return places[place] }, Patience: patience, Log: t.Output()}
	if err := reader.Follow(t.Context(), page); err != nil {
		t.Fatal(err)
	}
}
