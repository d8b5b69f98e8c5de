//go:build linux

package main

import (
	"context"
	"fmt"
	"path/filepath"

	"petiole/test/faults/rig"
	"petiole/test/machines/guest"
	"petiole/test/machines/steps"
)

// shop is a guest with both packages. Its edge joins a hub outside, which spares the emulator work and
// outlives the power cuts. So the guest's hub has a till of its own.
type shop struct {
	machine
	built         supplies
	office        *steps.Site // the hub outside
	till, hubTill *steps.Till
	joined        bool
}

func newShop(dir string, image guest.Image, built supplies, p rig.Programs) (_ *shop, err error) {
	s := &shop{built: built}
	if s.Guest, err = guest.New(guest.Config{Image: image, Dir: dir, SlowClock: true, Paced: true}); err != nil {
		return nil, err
	}
	if s.office, err = steps.NewSite(dir, guest.HostIP, p); err != nil {
		return nil, err
	}
	s.till = steps.NewTill(guest.IP+":4222", s.office.HubAddr)
	s.hubTill = steps.NewTill(guest.IP+":4223", guest.IP+":4223")
	return s, nil
}

// start boots the guest, and gives it the nats CLI and /packages/VERSION.
func (s *shop) start(ctx context.Context) error {
	if err := steps.Do(ctx, s.startOffice, s.Boot); err != nil {
		return err
	}
	for _, version := range []string{former, current, later} {
		packages, err := filepath.Glob(s.built.path(version + "/*.deb"))
		if err != nil {
			return err
		}
		if err := s.Put(ctx, "/packages/"+version, packages...); err != nil {
			return err
		}
	}
	return s.Put(ctx, "/usr/local/bin", s.built.path("nats"))
}

func (s *shop) close() {
	s.CutPower()
	s.office.Close()
}

func (s *shop) startOffice(context.Context) error { return s.office.StartHub() }
func (s *shop) stopOffice(context.Context) error  { return s.office.Hub.Stop(rig.StopTimeout) }

// install returns the command that installs a role's package. It fails if dpkg asks a question.
func install(role, version string) string {
	return fmt.Sprintf("dpkg -i /packages/%s/petiole-%s_*.deb </dev/null", version, role)
}

// open makes the shop ready for sales, unless an earlier step has.
func (s *shop) open(ctx context.Context) error {
	if s.joined {
		return nil
	}
	return s.openWith(ctx, current)
}

func (s *shop) openWith(ctx context.Context, version string) error {
	s.joined = true
	key, err := s.built.publicKey()
	if err != nil {
		return err
	}
	token, err := s.office.Invite(ctx)
	if err != nil {
		return err
	}
	return steps.Do(ctx,
		s.sh(install("*", version)),
		s.sh(`sed -i 's/^listen: "127.0.0.1/listen: "0.0.0.0/' /etc/petiole/*.conf; sync; systemctl restart petiole-{edge,hub}`),
		s.sh("petiole-edge join "+token+" --timeout 5m --logs --upgrades "+key),
		s.sh(fmt.Sprintf("nats -s 127.0.0.1:4223 stream add %s --subjects %q --defaults", steps.Stream, steps.Subjects)),
		s.audit)
}

// audit checks that both services have lost no sale.
func (s *shop) audit(ctx context.Context) error {
	return steps.Do(ctx, s.till.Audit, s.hubTill.Audit)
}

func (s *shop) well(ctx context.Context) error {
	return s.await("petiole-edge status --check; petiole-hub status --check", "")(ctx)
}

// runs checks the version of a running service.
func (s *shop) runs(role, version string) steps.Action {
	return s.await("systemctl -q is-active petiole-"+role+"; petiole-"+role+" status", `^.*\Q`+version+`\E`)
}

// underLoad runs an action while both tills sell.
func (s *shop) underLoad(event steps.Action) steps.Action {
	return func(ctx context.Context) error {
		return s.hubTill.SellUntil(ctx, 100, func(ctx context.Context) error { return s.till.SellUntil(ctx, 1000, event) })
	}
}
