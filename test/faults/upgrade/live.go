//go:build linux

package main

import (
	"context"
	"errors"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

const liveEntry = `live: [{ down: "cmd.>", prefix: rig-edge }]`

// checkLive checks that a client of the edge answers a request from the hub.
func (r *roll) checkLive(ctx context.Context) error {
	return withClient(r.site.EdgeURL(), func(edge *nats.Conn) error {
		if err := errors.Join(rig.Respond(edge, "cmd.open"), edge.Flush()); err != nil {
			return err
		}
		return withClient(r.site.HubURL(), func(hub *nats.Conn) error { return rig.AwaitResponder(ctx, hub, "rig-edge.cmd.open") })
	})
}

func withClient(url string, fn func(*nats.Conn) error) error {
	nc, err := nats.Connect(url, nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	return fn(nc)
}
