//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

// hubTooOld is what `edge status` says about live subjects while the hub still runs the old
// release, which does not support them.
const hubTooOld = "the hub is too old for live subjects; upgrade it"

// hasLive reports whether a program knows live subjects.
func (r *roll) hasLive(program string) bool {
	return r.old.version >= v03 || program == r.now.Edge || program == r.now.Hub
}

// configure gives the edge a live subject, and makes the hub permit it. A program without live subjects
// would refuse these configuration keys.
func (r *roll) configure() error {
	var live string
	if r.hasLive(r.site.Programs.Edge) {
		live = `live: [{ down: "cmd.>", prefix: rig-edge }]`
	}
	r.site.Permissions = ""
	if r.hasLive(r.site.Programs.Hub) {
		r.site.Permissions = `subscribe: "{name}.cmd.>"`
	}
	return errors.Join(r.site.WriteEdgeConfig(live), r.site.WriteHubConfig())
}

// checkLive checks that the edge's live subject works. If only the hub lacks live subjects,
// the edge's status must instead say that the hub is too old.
func (r *roll) checkLive(ctx context.Context) error {
	switch {
	case !r.hasLive(r.site.Programs.Edge):
		return nil
	case !r.hasLive(r.site.Programs.Hub):
		return awaitOutput(ctx, hubTooOld, r.site.EdgeCommand, "status")
	}
	return withResponder(r.site, func(hub *nats.Conn) error { return rig.AwaitResponder(ctx, hub, "rig-edge.cmd.open") })
}

// withResponder calls fn with a client of the hub. Meanwhile a client of the edge answers requests
// on the subject cmd.open.
func withResponder(s *rig.Site, fn func(hub *nats.Conn) error) error {
	edge, err := nats.Connect(s.EdgeURL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer edge.Close()
	hub, err := nats.Connect(s.HubURL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer hub.Close()
	if err := errors.Join(rig.Respond(edge, "cmd.open"), edge.Flush()); err != nil {
		return err
	}
	return fn(hub)
}

// awaitOutput repeats a command until its output contains want.
func awaitOutput(ctx context.Context, want string, command func(context.Context, ...string) (string, error), args ...string) error {
	return rig.Retry(ctx, func(ctx context.Context) error {
		out, err := command(ctx, args...)
		if err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("`%s` does not say %q:\n%s", strings.Join(args, " "), want, out)
		}
		return err
	})
}
