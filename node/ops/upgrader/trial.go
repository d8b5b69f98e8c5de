package upgrader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/node/ops/launcher"
)

// stopTime is how long before its guard's deadline a trial gives up, so that it can stop cleanly.
const stopTime = 15 * time.Second

// noConsent is the reason of a trial that no longer finds its key among the owner's.
const noConsent = "the owner's consent is withdrawn or unreadable"

// OnTrial reports whether the running program still awaits its confirmation.
func (u *Upgrader) OnTrial() bool { return u.onTrial.Load() }

// CheckReload returns an error if a trial's fallback could not start with the configuration file.
func (u *Upgrader) CheckReload(ctx context.Context) error {
	if !u.OnTrial() {
		return nil
	}
	if err := u.Process.Check(ctx, u.fallbackRelease()); err != nil {
		return fmt.Errorf("this version is on trial, and its fallback %s could not start with this configuration; undo the change now, and repeat it after the upgrade: %w",
			u.Process.Trial().Fallback.Version, err)
	}
	return nil
}

// fallbackRelease returns what a rollback would run. nil is the installed program.
func (u *Upgrader) fallbackRelease() *launcher.Release {
	if u.fallback == nil || u.Process.Verify(*u.fallback) != nil {
		return nil
	}
	return u.fallback
}

// runTrial reports whether the program was confirmed. Otherwise the edge stops.
func (u *Upgrader) runTrial(ctx context.Context) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go u.beat(ctx)
	up := u.state.Upgrade
	absent := without(up.Fallback.Working, u.Edge.Health().parts()) // a part that goes later was removed by a client or a plan
	u.Log.Info("this version is on trial", "version", up.Release.Version, "fallback", up.Fallback.Version, "trial", up.Trial)
	var linked time.Duration // it adds up, so that a shop with a bad line can upgrade too
	for retry.Sleep(ctx, poll) {
		health := u.Edge.Health()
		if health.Linked {
			linked += poll
		}
		if len(absent) > 0 {
			lacking := without(up.Fallback.Working, health.parts())
			absent = without(absent, without(absent, lacking)) // keeps those that are still lacking
		}
		why, final := objection(up, health, linked, absent), time.Until(u.Process.Trial().Deadline) <= stopTime
		switch {
		case !u.trusts(up.Key):
			why, final = phrase(noConsent), true
		case health.Damaged: // more time could only add to it
			why, final = phrase("damage was found in its store during the trial"), true
		case health.Confined != "": // its clients may lose what they would send meanwhile
			why, final = launcher.Reason{Phrase: "a port without a login needs `host: 0.0.0.0` to keep its clients", Detail: health.Confined}, true
		case why.Phrase == "":
			err := u.confirm()
			if err == nil {
				return true
			}
			why = launcher.Because("it could not save its confirmation", err)
		}
		if final {
			u.giveUp(ctx, why)
			return false
		}
		if linked >= up.Trial {
			u.report(fleet.UpgradeTrying, up, why)
		}
	}
	return false
}

func (u *Upgrader) beat(ctx context.Context) {
	for ctx.Err() == nil {
		u.Edge.Alive()
		u.Process.Beat()
		retry.Sleep(ctx, launcher.BeatInterval)
	}
}

// objection says why a trial cannot be confirmed now. absent are the fallback's parts that it has never had.
func objection(up launcher.Upgrade, h Health, linked time.Duration, absent []string) launcher.Reason {
	switch {
	case linked == 0:
		return phrase("it did not link")
	case linked < up.Trial || !h.Linked:
		return phrase("it did not stay linked")
	case len(absent) > 0:
		return launcher.Reason{Phrase: "a part is missing that worked before", Detail: absent[0]}
	}
	fewer := without(up.Fallback.Working, h.Working)
	for _, part := range h.Faults {
		if slices.Contains(fewer, part) {
			return launcher.Reason{Phrase: "a part failed that worked before", Detail: part}
		}
	}
	return phrase("")
}

func (h Health) parts() []string { return slices.Concat(h.Working, h.Faults, h.Held) }

// without returns the parts that others lacks. Parts may share a name, so each of others cancels one.
func without(parts, others []string) (rest []string) {
	n := map[string]int{}
	for _, part := range others {
		n[part]++
	}
	for _, part := range parts {
		n[part]--
		if n[part] < 0 {
			rest = append(rest, part)
		}
	}
	return rest
}

// confirm ends the trial. Its limits last until no start can run the fallback any more.
func (u *Upgrader) confirm() error {
	up := u.state.Upgrade
	up.Step = launcher.Confirmed
	tries := map[string]int{up.Release.Name(): u.state.Tries[up.Release.Name()]}
	if err := u.save(launcher.State{Confirmed: &up.Release, Upgrade: up, Tries: tries}); err != nil {
		return err
	}
	u.Process.DismissGuard()
	u.Process.BeginRun(u.Now())
	u.noteVersion()
	u.onTrial.Store(false)
	u.Edge.Confirmed()
	u.warnLeftovers(u.Store.Prune(u.state))
	u.Log.Info("the upgrade is confirmed", "version", up.Release.Version)
	u.reportState()
	return nil
}

func (u *Upgrader) giveUp(ctx context.Context, why launcher.Reason) {
	if !u.awaitRollback(ctx, why) {
		return
	}
	u.Log.Warn("the trial has failed; restarting with the previous version", "reason", why.String())
	if !u.drain(ctx, rollbackDrain) {
		why.Phrase += ", and the rollback has dropped the backlog of a memory stream"
	}
	u.Store.NoteReason(why)
	u.Edge.Restart()
}

// awaitRollback keeps a failed trial serving while its fallback could not start. It reports false if
// the edge stops meanwhile.
func (u *Upgrader) awaitRollback(ctx context.Context, why launcher.Reason) bool {
	obstacle := u.rollbackObstacle(ctx)
	if obstacle.Phrase != "" && ctx.Err() == nil {
		u.Process.DismissGuard() // its kill would end the service too
		u.Log.Error("the trial has failed, but the previous version could not start; this one serves until that is fixed", "reason", why.String(), "obstacle", obstacle.String())
	}
	for obstacle.Phrase != "" && ctx.Err() == nil {
		u.report(fleet.UpgradeTrying, u.state.Upgrade, obstacle)
		if retry.Sleep(ctx, 10*poll) {
			obstacle = u.rollbackObstacle(ctx)
		}
	}
	return ctx.Err() == nil
}

// rollbackObstacle says why the fallback could not start now.
func (u *Upgrader) rollbackObstacle(ctx context.Context) launcher.Reason {
	switch err := u.Edge.Unapplied(); {
	case err == nil: // the fallback has checked the configuration that runs
	case errors.Is(err, ErrNoStart):
		return launcher.Because(fleet.RollbackWaits, err)
	case u.Process.Check(ctx, u.fallbackRelease()) != nil: // its text may quote a new password
		return launcher.Reason{Phrase: fleet.RollbackWaits, Detail: "the previous version's `check` fails; undo the last edit of the configuration"}
	}
	return phrase("")
}

// endTrial runs in a program that is not on trial. It has the store's lock, so a recorded trial is over.
func (u *Upgrader) endTrial() {
	up := &u.state.Upgrade
	switch {
	case up.Step == launcher.Go: // the trial has not begun, so the edge asks the hub again
		up.Step = launcher.Staged
		if up.Config != u.Process.ConfigHash() {
			u.edited = up.Order
		}
		u.Log.Warn("the restart has begun no trial", "version", up.Release.Version, "reason", u.causeOfSkip())
	case up.Step == launcher.Tried && strings.HasPrefix(u.Store.Reason().Phrase, noConsent) && !u.trusts(up.Key): // the release is not to blame
		up.Step, up.Accepted = launcher.Staged, false
	case up.Step == launcher.Tried:
		up.Step, up.Time, up.Reason = launcher.Failed, u.Now(), u.causeOfFailure()
		up.Reason.Detail = cmp.Or(up.Reason.Detail, u.Store.EarlyCrash())
		u.Log.Warn("the upgrade has failed, and its release no longer runs", "version", up.Release.Version, "reason", up.Reason.String())
	default:
		return
	}
	if err := u.save(u.state); err != nil {
		u.Log.Warn("cannot save the upgrade's state; the next start tries again", "error", err)
	}
}

// failGivenUp fails the latest upgrade if the launcher has given its confirmed release up.
func (u *Upgrader) failGivenUp() {
	up := &u.state.Upgrade
	if up.Step != launcher.Confirmed || u.Process.Launched() {
		return
	}
	if why := u.Store.GaveUp(up.Release, u.Process.Boot()); why.Phrase != "" {
		up.Step, up.Time, up.Reason = launcher.Failed, u.Now(), why
		u.Log.Warn("the confirmed release keeps crashing, so the installed version runs", "version", up.Release.Version)
	}
}

// maxDailyCrashes is the number of crashes within a day at which a confirmed release counts as failed.
// Fewer may be an operator's kills.
const maxDailyCrashes = 3

// failCrashing fails the latest upgrade if its release runs, but keeps crashing. That can stop the rollout.
func (u *Upgrader) failCrashing() {
	if !u.Process.Launched() {
		return
	}
	crashes, up := u.Process.BeginRun(u.Now()), &u.state.Upgrade
	if crashes >= maxDailyCrashes && up.Step == launcher.Confirmed {
		up.Step, up.Time = launcher.Failed, u.Now()
		up.Reason = phrase(fmt.Sprintf("it was confirmed, but has crashed or was killed %d times within a day", crashes))
		u.Log.Warn("the confirmed release keeps crashing; upgrade the edge again", "version", up.Release.Version, "crashes", crashes)
	}
}

// causeOfSkip says why the launcher has not begun the trial after a "go".
func (u *Upgrader) causeOfSkip() string {
	switch up := u.state.Upgrade; {
	case up.Config != u.Process.ConfigHash():
		return editedAtRestart
	case up.Boot != u.Process.Boot():
		return "the machine has restarted"
	case up.Fallback.Version != u.Process.Version():
		return "another version is installed"
	}
	return "the start came too late, the clock has jumped, or the launcher has failed and said why on standard error"
}

func (u *Upgrader) trusts(key string) bool {
	keys, _ := u.Edge.Consent()
	return slices.Contains(keys, key)
}

func (u *Upgrader) causeOfFailure() launcher.Reason {
	if why := u.Store.Reason(); why.Phrase != "" {
		return why
	}
	if u.state.Upgrade.Boot != u.Process.Boot() {
		return phrase("the machine lost power or was reset during the trial")
	}
	return phrase("it crashed")
}
