// Package programs builds the servers that the tests compare.
package programs

import (
	"context"

	"petiole/test/faults/rig"
)

// Programs holds the paths of the edge program and of nats-server.
type Programs struct{ Edge, NatsServer string }

// Missing builds the programs whose paths are empty. It builds the edge from this repository into
// dir, and nats-server in the version that the module test/peer pins.
func (p *Programs) Missing(ctx context.Context, dir string) error {
	own := rig.Programs{Edge: p.Edge}
	if err := own.Missing(ctx, dir, false); err != nil {
		return err
	}
	p.Edge = own.Edge
	if p.NatsServer != "" {
		return nil
	}
	var err error
	p.NatsServer, err = rig.Peer(ctx, "nats-server")
	return err
}
