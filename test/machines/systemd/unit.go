//go:build linux

package main

import (
	"context"
	"fmt"

	"petiole/test/machines/guest"
	"petiole/test/machines/steps"
)

// reloads checks that systemctl reload fails after each kind of refusal.
func (s *shop) reloads(ctx context.Context) error {
	const typo = "$a max_paylod: 2MB"
	actions := []steps.Action{s.open}
	for _, role := range []string{"edge", "hub"} {
		actions = append(actions,
			s.refuses(role, typo, "max_paylod"),
			s.refuses(role, "s/:422/:522/", "restart"),
			s.refuses(role, "s,/var/lib/petiole/,/srv/,", "store_dir"),
			s.mark, s.sh("systemctl reload petiole-"+role), s.logs(role, "configuration reloaded"))
	}
	// Without JetStream, the service has no socket.
	return steps.Do(ctx, append(actions,
		s.sh("cp /etc/petiole/edge.conf /run/full.conf; echo 'listen: 127.0.0.1:4222' >/etc/petiole/edge.conf; systemctl restart petiole-edge"),
		s.refuses("edge", typo, "max_paylod"),
		s.mark, s.sh("systemctl reload petiole-edge"), s.logs("edge", "gets a signal"), s.logs("edge", "reloaded"),
		s.sh("cp /run/full.conf /etc/petiole/edge.conf; sync; systemctl restart petiole-edge"),
		s.audit, s.well)...)
}

// refuses edits a configuration with sed, and undoes that after the reload. The same process must go on.
func (s *shop) refuses(role, edit, reason string) steps.Action {
	conf, pid := "/etc/petiole/"+role+".conf", "systemctl show -p MainPID petiole-"+role
	return steps.All(
		s.mark,
		s.sh(fmt.Sprintf("%s >/run/pid; sed -i.good '%s' %s; ! systemctl reload petiole-%s", pid, edit, conf, role)),
		s.logs(role, reason),
		s.sh(fmt.Sprintf("mv %s.good %[1]s; %s | diff /run/pid -", conf, pid)))
}

// hubSandbox lets the hub listen on port 443, and write a sink's files outside its store.
func (s *shop) hubSandbox(ctx context.Context) error {
	return steps.Do(ctx,
		s.open,
		s.sh(`install -d -o petiole -g petiole /srv/sales
			sed -i 's/# tcp: 443/tcp: 443/; $a sinks: [{ stream: SALES, directory: "/srv/sales", every: "10s" }]' /etc/petiole/hub.conf
			systemctl reload petiole-hub`),
		s.await("ss -Hltnp", ":443 .*petiole-hub"),
		s.await("! petiole-hub status --check", "ReadWritePaths"),
		s.override("hub", "[Service]\nReadWritePaths=/srv/sales\n"),
		s.sh("systemctl restart petiole-hub"),
		s.await("zcat /srv/sales/*/*.gz", `"pos\.`),
		s.well)
}

// secondDisk moves the edge's store with a backlog. The first start lacks the unit's two lines.
func (s *shop) secondDisk(ctx context.Context) error {
	return steps.Do(ctx,
		s.open, s.stopOffice, s.till.Sell,
		// With noauto, only RequiresMountsFor mounts the disk at a boot.
		s.sh(fmt.Sprintf("mkfs.ext4 -q %s; mkdir /srv/data; echo '%[1]s /srv/data ext4 noauto' >>/etc/fstab; mount /srv/data", guest.SpareDisk)),
		s.sh(`petiole-edge -v >/root/version
			systemctl stop petiole-edge
			mv /var/lib/petiole/edge /srv/data/edge
			sed -i s,/var/lib/petiole/edge,/srv/data/edge, /etc/petiole/edge.conf`),
		s.mark, s.sh("! systemctl start petiole-edge"), s.logs("edge", "ReadWritePaths"),
		s.override("edge", "[Unit]\nRequiresMountsFor=/srv/data/edge\n[Service]\nReadWritePaths=/srv/data/edge\n"),
		s.sh("systemctl start petiole-edge"),
		s.underLoad(s.cut), s.startOffice, s.Boot, s.audit,
		s.sh("petiole-edge -v | diff /root/version -"), // a release moves with the store
		s.prints("ls -A /var/lib/petiole/edge", "^$"))
}
