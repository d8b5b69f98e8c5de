package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"petiole/cmd/internal/cli"
	"petiole/internal/fleet/completeness"
	"petiole/node/ops/admin"
)

func TestReconcileWaitsForLateSink(t *testing.T) {
	for name, c := range map[string]struct {
		wait         string
		advances     bool
		needs, takes time.Duration
	}{
		"a little late": {needs: 5 * time.Second, takes: 5 * time.Second},
		"a backlog":     {advances: true, needs: time.Hour, takes: time.Hour},
		"stalled":       {needs: time.Hour, takes: admin.StallLimit},
		"--wait":        {wait: "20s", advances: true, needs: time.Hour, takes: 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, ids := time.Now(), map[uint64]bool{}
				var late completeness.Late
				f := &cli.Flags{Remote: func(_ context.Context, _ string, request, answer any) error {
					ids[request.(completeness.Request).ID] = true
					if c.advances {
						late.Sequence++
					}
					if time.Since(began) < c.needs {
						answer.(*completeness.Report).Blocks = []completeness.Block{{Problem: "late", Late: &late}}
					}
					return nil
				}}
				cmd, o := reconcileCommand(f), &reconcileFlags{}
				cmd.SetContext(t.Context())
				if c.wait != "" {
					_ = cmd.Flags().Set("wait", c.wait)
				}
				wait, _ := time.ParseDuration(c.wait)
				if _, err := o.await(cmd, f, wait); err != nil || time.Since(began) != c.takes || len(ids) != 1 {
					t.Errorf("%v after %v, with %d IDs", err, time.Since(began), len(ids))
				}
			})
		})
	}
}
