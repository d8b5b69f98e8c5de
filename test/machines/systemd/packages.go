//go:build linux

package main

import (
	"context"
	"os"

	"petiole/internal/testkit/tutorial"
	"petiole/test/machines/steps"
)

// wipe leaves a bare machine for the next step.
const wipe = "dpkg --purge petiole-edge petiole-hub; rm -rf /var/lib/petiole"

// followGuide plays all of the guide's machines on this one.
func (s *shop) followGuide(ctx context.Context) error {
	here := &tutorial.Machine{Name: "guest", Run: func(script string) (string, error) { return s.run(ctx, script) }}
	reader := tutorial.Reader{At: func(string) *tutorial.Machine { return here }, Patience: steps.Patience, Log: os.Stdout}
	return steps.Do(ctx,
		s.sh("ln -s /packages/"+current+" "+tutorial.Packages+"; systemctl start postgresql"),
		s.sh("echo '127.0.0.1 hub.example.com' >>/etc/hosts"),
		func(ctx context.Context) error { return reader.Follow(ctx, s.built.root+"/docs/guide.md") },
		s.sh("systemctl stop postgresql; "+wipe))
}

// installAndRemove takes the edge's package through its life, beside the hub's.
func (s *shop) installAndRemove(ctx context.Context) error {
	const (
		state = "systemctl is-enabled petiole-edge; systemctl is-active petiole-edge || true"
		kept  = "grep '# ours' /etc/petiole/edge.conf"
	)
	return steps.Do(ctx,
		// Another program has the ports of both status pages.
		s.sh("systemd-run --unit other --socket-property ListenStream=127.0.0.1:8222 --socket-property ListenStream=127.0.0.1:8223 true"),
		s.prints(install("edge", current), "without its status page: cannot listen on 127.0.0.1:8222"),
		s.prints(install("hub", current), "without its status page: cannot listen on 127.0.0.1:8223"),
		s.prints(state, "^enabled\nactive"),
		s.prints("systemd-analyze verify --man=no petiole-{edge,hub}.service", "^$"),
		s.sh("systemctl stop other.socket; systemctl restart petiole-{edge,hub}"),
		s.prints("ss -Hltn | sort -k 4", "(?s)127.0.0.1:4222.*127.0.0.1:4223.*127.0.0.1:8222.*127.0.0.1:8223"),

		// dpkg takes the same version for an upgrade, which must not turn the service on.
		s.sh("echo '# ours' >>/etc/petiole/edge.conf; systemctl disable --now petiole-edge; "+install("edge", current)),
		s.prints("set +e; "+state, "^disabled\ninactive"),

		s.sh("systemctl enable --now petiole-edge; dpkg --remove petiole-edge; ! pgrep -x petiole-edge"),
		s.prints("find /etc/systemd -name 'petiole-edge*'", "^$"),
		s.sh(install("edge", current)+"; "+kept),
		s.prints(state, "^enabled\nactive"),

		s.prints("dpkg --purge petiole-edge", "rm -r /var/lib/petiole/edge"),
		s.sh("test -e /var/lib/petiole/edge/wal; test ! -e /etc/petiole/edge.conf; petiole-hub check; petiole-hub status --check"),
		s.sh(wipe))
}

// upgrade installs the current package over the former one. No file in /etc/petiole may change.
func (s *shop) upgrade(role string) steps.Action {
	const files = "ls -li --full-time /etc/petiole/*; cat /etc/petiole/*"
	return steps.All(
		s.runs(role, former),
		s.sh("("+files+") >/run/before; "+install(role, current)+"; ("+files+") | diff /run/before -"),
		s.runs(role, current),
		// dpkg does not manage the file, so a changed default would raise no question either.
		s.prints("dpkg-query --show -f '${Conffiles}' petiole-"+role, `^\s*$`))
}

// upgradeFormer upgrades a shop with edited configurations and a backlog.
func (s *shop) upgradeFormer(ctx context.Context) error {
	if err := s.openWith(ctx, former); err != nil {
		return err
	}
	return steps.Do(ctx, s.stopOffice, s.till.Sell, s.upgrade("hub"), s.upgrade("edge"), s.startOffice, s.audit, s.well)
}
