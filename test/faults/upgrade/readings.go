//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

// runReadings checks that the old edge is refused a rule with "read", that it keeps the state of one
// unused, and that it works again once the new edge has applied an old rule.
func runReadings(ctx context.Context, with setup) error {
	const counter = "every=1s fields=total stats=increase"
	s := &rig.Site{Dir: with.dir, Programs: rig.Programs{Edge: with.old.Edge, Hub: with.now.Hub}}
	r := &reducing{old: with.old.Programs, now: with.now, site: s}
	if err := errors.Join(os.MkdirAll(s.Dir, 0o755), s.Prepare()); err != nil {
		return err
	}
	defer s.Close()
	if err := r.begin(ctx); err != nil {
		return withLogs(err, s)
	}
	_, err := s.HubCommand(ctx, "edges", "set", shopName, "--export", ruleExport, "--reduce", counter, "--force")
	if err == nil || !strings.Contains(err.Error(), "upgrade it to 0.5") {
		return errors.Join(errors.New("the hub does not ask for an upgrade"), err)
	}
	restart := func(edge, text string) error {
		s.Programs.Edge = edge
		export := fmt.Sprintf("exports: [{ subjects: \"pos.>\", to: %s, reduce: %q }]\n", ruleStream, text)
		return errors.Join(s.Edge.Stop(rig.StopTimeout), s.WriteEdgeConfig(export), s.StartEdge())
	}
	for i, step := range []struct {
		edge, rule string
		summary    string // part of that of the step's reading; empty if the edge must refuse the state
	}{
		{with.now.Edge, counter, `"increase":0`},
		{with.old.Edge, rule, ""},
		{with.now.Edge, counter, `"increase":2`},
		{with.now.Edge, rule, `"sum":3`},
		{with.old.Edge, rule, `"sum":4`},
	} {
		err := restart(step.edge, step.rule)
		if err == nil && step.summary == "" {
			err = awaitOutput(ctx, "a newer version's rule", s.EdgeCommand, "status")
		} else if err == nil {
			err = r.summarise(ctx, i, step.summary)
		}
		if err != nil {
			return withLogs(fmt.Errorf("step %d: %w", i, err), s)
		}
	}
	return nil
}

// summarise publishes a total, and waits until the hub's last summary contains want.
func (r *reducing) summarise(ctx context.Context, total int, want string) error {
	err := withJetStream(r.site.EdgeURL(), func(js nats.JetStreamContext) error {
		_, err := js.Publish("pos.1", fmt.Appendf(nil, `{"total":%d}`, total))
		return err
	})
	if err != nil {
		return err
	}
	return withJetStream(r.site.HubURL(), func(js nats.JetStreamContext) error {
		return rig.Retry(ctx, func(context.Context) error {
			m, err := js.GetLastMsg(ruleStream, "pos.1")
			if err == nil && !bytes.Contains(m.Data, []byte(want)) {
				err = fmt.Errorf("the last summary is %s, want %s", m.Data, want)
			}
			return err
		})
	})
}
