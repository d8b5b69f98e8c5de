package upgrader

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/release"
	"petiole/internal/jetstream/formats"
	"petiole/node/ops/launcher"
	"petiole/storage/vfs"
	"petiole/sync/upgrade"
)

const (
	// maxTries is how often an edge restarts for one program.
	maxTries = 3
	// diskRetry is the pause after the disk was full or has failed.
	diskRetry = time.Minute
)

// errNotNow gives a turn back. The steps before the next turn report the cause.
var errNotNow = errors.New("the edge must not restart now")

// editedAtRestart is a refusal, because a script may edit the file at each start.
const editedAtRestart = "its configuration changed during the restart, so no trial began; " +
	"let no script change it at a start, and then reload the edge or repeat the command"

// A refusal ends the work on an order. After any other error the edge waits, and tries again.
type refusal launcher.Reason

func (r refusal) Error() string { return launcher.Reason(r).String() }

// follow works on an order, and reports whether the edge must restart.
func (u *Upgrader) follow(ctx context.Context, order upgrade.Order) bool {
	keys, _ := u.Edge.Consent()
	if len(keys) == 0 && u.obstacle == "" {
		u.warnLeftovers(u.Store.Prune(u.state))
	}
	last := u.state.Upgrade
	if order.ID == "" || len(keys) == 0 || u.obstacle != "" || order.ID == last.Order && last.Step == launcher.Failed {
		u.reportState()
		return false
	}
	up, hours, err := u.judge(order, keys)
	if up.Release.Version == u.Process.Version() {
		u.report(fleet.UpgradeDone, up, phrase(""))
		return false
	}
	if err == nil && u.edited == order.ID {
		u.edited, err = "", refusal{Phrase: editedAtRestart}
	}
	if err == nil {
		err = u.persist(ctx, up, hours)
	}
	if why, refused := errors.AsType[refusal](err); refused && ctx.Err() == nil {
		u.Log.Warn("the hub's release is refused", "version", up.Release.Version, "reason", why.Error())
		u.report(fleet.UpgradeRefused, up, launcher.Reason(why))
	}
	return err == nil
}

// judge returns the upgrade that an order asks for. With a refusal, it returns what is known of it.
func (u *Upgrader) judge(order upgrade.Order, keys []string) (up launcher.Upgrade, hours plan.Schedule, _ error) {
	up = launcher.Upgrade{Step: launcher.Staged, Order: order.ID}
	var signed release.Signed
	if json.Unmarshal(order.Manifest, &signed) != nil {
		return up, "", refusal{Phrase: release.ErrSignature.Error()}
	}
	m, err := signed.Verify(keys)
	if err == nil {
		up.Release.Version, up.Key, up.Trial = m.Version, signed.Key, m.Trial
		up.Release.Program, err = m.For(u.Process.Version(), release.Platform)
	}
	if err != nil {
		return up, "", refusal{Phrase: err.Error()}
	}
	if u.outdated() {
		return up, "", refusal{Phrase: upgrade.Outdated}
	}
	if highest := u.Store.Version(); release.Compare(m.Version, highest) < 0 {
		return up, "", refusal{Phrase: "version " + highest + " has written its store; send that or a higher one"}
	}
	if u.state.Tries[up.Release.Name()] >= maxTries {
		return up, "", refusal{Phrase: "it has tried this release three times; sign a higher version"}
	}
	if order.Hours != "" {
		if hours, err = plan.ParseSchedule(order.Hours); err != nil {
			return up, "", refusal{Phrase: "the order's hours are wrong: " + err.Error()}
		}
	}
	return up, hours, nil
}

// persist takes the steps up to the restart, and repeats them after errors of the disk.
func (u *Upgrader) persist(ctx context.Context, up launcher.Upgrade, hours plan.Schedule) error {
	u.report(fleet.UpgradeWaiting, up, phrase("it checks the release"))
	for first := true; ; first = false {
		err := u.stage(ctx, up)
		if err == nil {
			err = u.awaitTurn(ctx, hours)
		}
		if err == nil {
			err = u.recordGo(ctx)
		}
		if _, refused := errors.AsType[refusal](err); refused || err == nil || ctx.Err() != nil {
			return err
		}
		if errors.Is(err, errNotNow) {
			continue
		}
		why := launcher.Because("it cannot write the release; check its disk", err)
		if vfs.IsNoSpace(err) {
			why.Phrase = "its disk has no room for the release"
		}
		if first {
			u.Log.Warn("the upgrade waits for the disk", "version", up.Release.Version, "reason", why.String())
		}
		u.report(fleet.UpgradeWaiting, up, why)
		if !retry.Sleep(ctx, diskRetry) {
			return ctx.Err()
		}
	}
}

// check lets the new program check the configuration.
func (u *Upgrader) check(ctx context.Context, up launcher.Upgrade) error {
	if !u.trusts(up.Key) { // the download or the wait may have taken days
		return refusal{Phrase: release.ErrKey.Error()}
	}
	switch err := u.Process.Check(ctx, &up.Release); {
	case err == nil:
		return nil
	case errors.Is(err, release.ErrHash):
		return refusal{Phrase: release.ErrHash.Error()}
	case errors.Is(err, fs.ErrPermission):
		return refusal(launcher.Because("its store may not hold programs, as with noexec or SELinux; install the package", err))
	default:
		return refusal(launcher.Because("the new program's `check` fails", err))
	}
}

// flush gives the turn back unless memory streams empty quickly. A young backlog may still be large.
func (u *Upgrader) flush(ctx context.Context, up launcher.Upgrade) error {
	limited, cancel := context.WithTimeout(ctx, flushTime)
	defer cancel()
	if stream := u.Edge.Flush(limited); stream != "" {
		u.report(fleet.UpgradeWaiting, up, launcher.Reason{Phrase: losesBacklog, Detail: stream})
		retry.Sleep(ctx, flushTime)
		return errNotNow
	}
	return ctx.Err()
}

// recordGo lets the next start begin the trial. Both programs check the configuration first, because
// its file may have changed since they read it.
func (u *Upgrader) recordGo(ctx context.Context) error {
	st := u.state
	up := &st.Upgrade
	up.Config = u.Process.ConfigHash() // first, so that the launcher notices any later edit
	if u.Edge.Unapplied() != nil {
		return errNotNow
	}
	if err := u.restoreRunning(); err != nil {
		return err
	}
	if !u.Process.Launched() {
		st.Confirmed = nil // it is damaged, and cannot be the fallback
	}
	if err := u.Process.Check(ctx, st.Confirmed); err != nil {
		return refusal(launcher.Because("the running program's `check` fails, so it could not start again", err))
	}
	if err := u.check(ctx, *up); err != nil {
		return err
	}
	if err := u.flush(ctx, *up); err != nil {
		return err
	}
	up.Step, up.Boot, up.Time = launcher.Go, u.Process.Boot(), u.Now()
	up.Fallback = launcher.Fallback{Version: u.Process.Version(), Formats: formats.Current(), Working: u.Edge.Health().Working}
	st.Tries = map[string]int{}
	maps.Copy(st.Tries, u.state.Tries)
	st.Tries[up.Release.Name()]++
	if err := u.save(st); err != nil {
		return err
	}
	u.Log.Info("restarting for the trial of a release", "version", up.Release.Version)
	return nil
}
