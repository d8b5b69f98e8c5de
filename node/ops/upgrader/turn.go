package upgrader

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/node/ops/launcher"
)

const (
	awaitsOwner  = "it waits for `edge upgrade accept` at the edge"
	losesBacklog = "a restart would lose the backlog of a memory stream"
)

// awaitTurn returns when the staged release may be tried: nothing hinders it, and the hub says go.
func (u *Upgrader) awaitTurn(ctx context.Context, hours plan.Schedule) error {
	var last launcher.Reason
	for ctx.Err() == nil {
		why := u.hindrance(hours)
		switch {
		case why.Phrase == "":
			if u.askHub(ctx, hours) {
				return nil
			}
		case why != last:
			u.Log.Info("a release is staged, and waits", "version", u.state.Upgrade.Release.Version, "reason", why.String())
			u.report(fleet.UpgradeWaiting, u.state.Upgrade, why)
		}
		last = why
		select {
		case a := <-u.accepts:
			a.done <- u.accept(a.version)
		case <-time.After(poll):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// hindrance says why the edge must not restart now. Faults do not matter: the release may fix them.
func (u *Upgrader) hindrance(hours plan.Schedule) launcher.Reason {
	if _, ask := u.Edge.Consent(); ask && !u.state.Upgrade.Accepted {
		return phrase(awaitsOwner)
	}
	if !hours.Open(u.Now()) {
		return phrase("its hours are " + string(hours))
	}
	if stream := u.Edge.Health().MemoryBacklog; stream != "" {
		return launcher.Reason{Phrase: losesBacklog, Detail: stream}
	}
	return phrase("")
}

// askHub reports whether the hub has said go before a hindrance arose.
func (u *Upgrader) askHub(ctx context.Context, hours plan.Schedule) bool {
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() {
		for retry.Sleep(ctx, poll) {
			if u.hindrance(hours).Phrase != "" {
				cancel()
			}
		}
	})
	return u.Hub.AwaitGo(ctx, u.state.Upgrade.Order) == nil && u.hindrance(hours).Phrase == ""
}

// acceptance carries the owner's word to Run.
type acceptance struct {
	version string
	done    chan error
}

// Accept lets the release that waits for the owner go on, and returns its version. A version other
// than "" must be that release's.
func (u *Upgrader) Accept(ctx context.Context, version string) (string, error) {
	st := u.Status()
	if st.Reason != awaitsOwner {
		return "", errors.New("no release waits for this edge's owner; `edge upgrade` shows the state")
	}
	if version == "" {
		version = st.Version
	}
	a := acceptance{version, make(chan error, 1)}
	select {
	case u.accepts <- a:
		return version, <-a.done
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

func (u *Upgrader) accept(version string) error {
	st := u.state
	if staged := st.Upgrade.Release.Version; version != staged {
		return fmt.Errorf("the release that waits is %s, not %.40q", staged, version)
	}
	st.Upgrade.Accepted = true
	return u.save(st)
}
