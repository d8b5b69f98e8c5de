//go:build linux

package main

import (
	"context"
	"fmt"

	"petiole/test/machines/steps"
)

// cue sets off the flaw of a release on trial.
const cue = "systemctl kill --kill-whom=main --signal=WINCH petiole-edge"

// order starts a rollout, and waits until the edge restarts for it.
func (s *shop) order(version string) steps.Action {
	upload := func(ctx context.Context) error {
		_, err := s.office.AtHub(ctx, "edges", "upgrade", steps.Shop, s.built.release(version))
		return err
	}
	return steps.All(s.open, s.mark, upload, s.logs("edge", "restarting for the trial"))
}

// onTrial waits until a release serves. The sales that it takes in an outage must outlive it.
func (s *shop) onTrial(ctx context.Context) error {
	return steps.Do(ctx, s.logs("edge", "is on trial"), s.await("systemctl is-active petiole-edge", ""), s.stopOffice, s.till.Sell)
}

// rolloutShows waits for the hub's account of the rollout.
func (s *shop) rolloutShows(want string) steps.Action {
	return steps.Eventually(func(ctx context.Context) error {
		out, err := s.office.AtHub(ctx, "edges", "upgrade")
		if err != nil {
			return err
		}
		if err := steps.Match("hub edges upgrade", out, want); err != nil {
			return err
		}
		fmt.Print(out)
		return nil
	})
}

// rolledBack checks that the package's program serves again with all sales, and that the hub knows why.
func (s *shop) rolledBack(reason string) steps.Action {
	return steps.All(s.rolloutShows("is back at "+current+": "+reason), s.till.Audit, s.runs("edge", current))
}

func (s *shop) crashingRelease(ctx context.Context) error {
	return steps.Do(ctx,
		s.order(failing["crash"]), s.onTrial, s.sh(cue), s.logs("edge", "panic: planted flaw"),
		s.startOffice, s.rolledBack("it crashed"))
}

// hangingRelease hangs while it serves, which systemd's watchdog notices before the guard.
func (s *shop) hangingRelease(ctx context.Context) error {
	return steps.Do(ctx,
		s.order(failing["hang"]), s.onTrial, s.sh(cue), s.logs("edge", "Failed with result 'watchdog'"),
		s.startOffice, s.rolledBack("it hung"))
}

// stallingRelease hangs before it is ready. systemd would wait for ever, so the guard must end it.
func (s *shop) stallingRelease(ctx context.Context) error {
	return steps.Do(ctx, s.order(failing["stall"]), s.rolledBack("it hung"))
}

func (s *shop) cutDuringTrial(ctx context.Context) error {
	return steps.Do(ctx,
		s.order(failing["trial"]), s.onTrial, s.underLoad(s.cut),
		s.startOffice, s.Boot, s.startedOnce, s.rolledBack("the machine lost power"), s.hubTill.Audit)
}

// goodRelease must stay after its trial, take the unit's reloads, and return after a restart.
func (s *shop) goodRelease(ctx context.Context) error {
	return steps.Do(ctx,
		s.order(later), s.logs("edge", "is on trial"), s.till.Sell,
		s.sh("systemctl reload petiole-edge"), s.rolloutShows("1 done"),
		s.sh("systemctl restart petiole-edge"), s.runs("edge", later),
		s.refuses("edge", "s/:422/:522/", "restart"), s.sh("systemctl reload petiole-edge"),
		s.audit, s.well)
}

// laterPackage replaces the good release with its package.
func (s *shop) laterPackage(ctx context.Context) error {
	return steps.Do(ctx,
		s.open, s.sh(install("edge", later)), s.runs("edge", later),
		s.prints("readlink /proc/$(systemctl show --value -p MainPID petiole-edge)/exe", "^/usr/bin/petiole-edge\n"),
		s.await("find /var/lib/petiole /srv -path '*/edge/releases'", "^$"),
		s.audit, s.well)
}
