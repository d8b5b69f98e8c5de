//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"sync"

	"petiole/internal/fleet"
	"petiole/test/faults/rig"
)

const (
	exitRestart = 75 // the edge asks for its restart
	// maxOverhead limits a line's bytes, in sizes of the release. It allows for packet headers and for the
	// acknowledgements of exports, but not for a download that begins again.
	maxOverhead = 1.5
)

// reasons has what the hub must say about each flawed release.
var reasons = map[string]*regexp.Regexp{
	"crash":    regexp.MustCompile("crashed"),
	"hang":     regexp.MustCompile("hung|did not finish its trial"),
	"unlinked": regexp.MustCompile("did not link"),
}

// rollOut runs one case.
func (c *company) rollOut(ctx context.Context, r candidate) error {
	calm := c.disturb(ctx, r)
	defer calm()
	order := []string{"edges", "upgrade", "store-*", r.file}
	if _, err := c.command(ctx, viewer, order...); err == nil {
		return errors.New("a viewer has ordered an upgrade")
	}
	if _, err := c.command(ctx, admin, order...); err != nil {
		return err
	}
	end, err := c.awaitEnd(ctx)
	if err != nil {
		return err
	}
	judge := c.judgeFlawed
	if r.name == "good" {
		judge, c.version = c.judgeGood, r.version
	}
	if err := judge(ctx, r, end); err != nil {
		return fmt.Errorf("%w; the hub says: %+v", err, *end)
	}
	calm()
	return errors.Join(c.awaitText(ctx, admin+" from 127.0.0.1  upgrade", "history", "store-1"), eventually(ctx, func() error { return c.audit(ctx) }))
}

// disturb publishes in every shop, and cuts its line, until calm is called.
func (c *company) disturb(ctx context.Context, r candidate) (calm func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	crew := &rig.Crew{}
	for _, s := range c.shops {
		s.reset()
		crew.Loads = append(crew.Loads, s.till)
		wg.Go(func() { s.cutLine(ctx, r.size) })
	}
	wg.Go(func() { _ = crew.Through(ctx) }) // the supply is endless, so it ends with ctx's error
	return func() {
		cancel()
		wg.Wait()
	}
}

// awaitEnd prints the progress until the rollout has ended.
func (c *company) awaitEnd(ctx context.Context) (end *fleet.Rollout, err error) {
	shown := ""
	err = eventually(ctx, func() error {
		var r fleet.Report
		if err := c.view(ctx, &r); err != nil || r.Rollout == nil {
			return errors.Join(err, errors.New("the hub reports no rollout"))
		}
		end = r.Rollout
		if end.Summary() != shown {
			shown = end.Summary()
			fmt.Println("rollout:", shown)
		}
		if end.State == fleet.RolloutRunning {
			return fmt.Errorf("the rollout does not end: %+v", end.Edges)
		}
		return nil
	})
	return end, err
}

func (c *company) judgeGood(_ context.Context, r candidate, end *fleet.Rollout) error {
	if end.State != fleet.RolloutDone || end.Done != len(c.shops) {
		return errors.New("not all edges are upgraded")
	}
	var most float64
	for _, s := range c.shops {
		if exits := s.ended(); len(exits) != 1 || exits[0].code != exitRestart {
			return fmt.Errorf("%s should have restarted once, and has the exits %+v", s.name, exits)
		}
		most = max(most, float64(s.received.Load())/float64(r.size))
	}
	fmt.Printf("rollout: the busiest line has carried %.2f times the release's %d bytes\n", most, r.size)
	if most > maxOverhead {
		return errors.New("the release has crossed a line more than once")
	}
	return nil
}

func (c *company) judgeFlawed(ctx context.Context, r candidate, end *fleet.Rollout) error {
	if end.State != fleet.RolloutStopped || end.Failed != 1 || end.Waiting != len(c.shops)-1 {
		return errors.New("the rollout has not stopped at its first edge")
	}
	first := end.Edges[slices.IndexFunc(end.Edges, func(e fleet.RolloutEdge) bool { return e.State == fleet.UpgradeFailed })]
	if !reasons[r.name].MatchString(first.Reason) {
		return fmt.Errorf("the reason should match %q", reasons[r.name])
	}
	sleep(ctx, trial) // time for a second edge to begin, which none may
	for _, s := range c.shops {
		switch exits := s.ended(); {
		case s.name != first.Name && len(exits) == 0:
		case s.name != first.Name || len(exits) != 2 || exits[0].code != exitRestart:
			return fmt.Errorf("%s has the exits %+v", s.name, exits)
		case exits[1].acknowledged == 0:
			return errors.New("the trial has acknowledged no message, so its rollback shows nothing")
		default:
			fmt.Printf("rollout: %s is rolled back, after %d messages in its trial: %s\n", s.name, exits[1].acknowledged, first.Reason)
		}
	}
	if r.name == "crash" {
		return c.awaitText(ctx, "planted flaw", "logs", first.Name, "--kept")
	}
	return c.awaitText(ctx, "upgrade has failed", "logs", first.Name)
}

// awaitText waits until a viewer's command below `hub edges` prints text.
func (c *company) awaitText(ctx context.Context, text string, args ...string) error {
	return eventually(ctx, func() error {
		out, err := c.command(ctx, viewer, append([]string{"edges"}, args...)...)
		if err == nil && !bytes.Contains(out, []byte(text)) {
			err = fmt.Errorf("hub edges %v does not say %q:\n%s", args, text, out)
		}
		return err
	})
}

// audit compares three accounts of each shop: the till's acknowledgements, the hub's stream and the
// hub's ledger.
func (c *company) audit(ctx context.Context) error {
	var r fleet.Report
	if err := c.view(ctx, &r); err != nil {
		return err
	}
	var found, cuts int64
	for _, s := range c.shops {
		i := slices.IndexFunc(r.Edges, func(e fleet.Edge) bool { return e.Name == s.name })
		if i < 0 || !r.Edges[i].Online || r.Edges[i].Version != c.version || len(r.Edges[i].Exports) != 1 {
			return fmt.Errorf("%s is not linked with version %s and its export", s.name, c.version)
		}
		held, err := (&rig.Site{HubAddr: c.clients}).ReadHub(ctx, s.stream, 1)
		if err != nil {
			return err
		}
		v := s.till.Ledger.CheckCopy(s.name, held)
		if !v.OK() || v.Found == 0 {
			return errors.New(v.String())
		}
		if l := r.Edges[i].Exports[0].Counts(); l.Stored != uint64(len(held)) || l.Waiting > 0 || l.Lost != (fleet.Losses{}) || l.PossibleDuplicates.Msgs > 0 {
			return fmt.Errorf("the hub has %d messages of %s, and the ledger %+v", len(held), s.name, l)
		}
		found, cuts = found+int64(v.Found), cuts+s.cuts.Load()
	}
	fmt.Printf("rollout: after %d cuts, %d edges run %s; the hub has all %d acknowledged messages so far, and the ledgers agree\n", cuts, len(c.shops), c.version, found)
	return nil
}
