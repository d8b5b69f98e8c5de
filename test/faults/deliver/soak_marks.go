//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/test/faults/rig"
)

// closing follows the time that `hub reconcile` calls complete. Each question makes the hub ask all edges for a mark.
type closing struct {
	began, until time.Time // the range of the next question
	sent         int64     // by each plant in that range
	complete     int       // answers
	closed       int
	waiting      int
}

// extend makes the next question cover all time so far. No plant may be publishing.
func (c *company) extend() {
	c.closing.until, c.closing.sent = time.Now(), c.plants[0].data.sent
}

// reconcile asks one question. There must be no gap, and the table must have each message of a complete range.
func (c *company) reconcile(ctx context.Context) (complete bool, _ error) {
	cl := &c.closing
	node := c.nodes[(cl.complete+cl.closed+cl.waiting)%len(c.nodes)]
	out, err := rig.Output(ctx, node.program, rig.ReconcileArgs(cl.began, cl.until, "--json", "-c", node.conf)...)
	if rig.ExitCode(err) == 1 {
		cl.waiting++
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("%w\n%s", err, out)
	}
	var answer rig.Reconciled
	if err := json.Unmarshal([]byte(out), &answer); err != nil {
		return false, fmt.Errorf("%w\n%s", err, out)
	}
	if slices.ContainsFunc(answer.Periods, func(p rig.Period) bool { return p.State == "closed" }) {
		cl.closed++ // a shut plant is cut off, and its next link must make that time complete
		return false, nil
	}
	cl.complete++
	whole, err := c.postgres.SQL(database, fmt.Sprintf("SELECT count(*) FROM (SELECT FROM data GROUP BY edge HAVING count(*) >= %d) p", cl.sent))
	if whole = strings.TrimSpace(whole); err == nil && whole != fmt.Sprint(plants) {
		return false, fmt.Errorf("only %s plants have their %d rows, but reconcile says:\n%s", whole, cl.sent, out)
	}
	c.extend()
	return true, err
}

// awaitComplete waits until the whole run is complete.
func (c *company) awaitComplete(ctx context.Context) error {
	for c.extend(); time.Since(c.closing.until) < 2*rig.Patience; {
		if complete, err := c.reconcile(ctx); complete || err != nil {
			return err
		}
		if err := rig.Pause(ctx, time.Second); err != nil {
			return err
		}
	}
	return fmt.Errorf("the time until %v stays incomplete", c.closing.until)
}
