//go:build linux

package main

import (
	"context"
	"fmt"
	"os"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
	"petiole/test/machines/steps"
)

// The test has a network of its own, so it can use the usual ports.
const (
	httpAddr = "127.0.0.1:8222"
	mqttAddr = "127.0.0.1:1883"
)

// site is an edge and a hub whose stores pass between architectures.
type site struct {
	*steps.Site
	built *programs
}

func newSite(dir string, built *programs) (*site, error) {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return nil, err
	}
	s, err := steps.NewSite(dir, "127.0.0.1", rig.Programs{})
	if err != nil {
		return nil, err
	}
	_, err = rig.WriteFile(dir, "edge.conf", fmt.Sprintf("listen: %q\nhttp: %q\nmqtt { listen: %q }\njetstream { store_dir: %q, compress_exports: true }\n",
		s.EdgeAddr, httpAddr, mqttAddr, s.EdgeStore))
	return &site{s, built}, err
}

// edgeOn starts the edge of an architecture.
func (s *site) edgeOn(a arch) steps.Action {
	return func(ctx context.Context) error {
		p, err := s.built.of(ctx, a)
		if err != nil {
			return err
		}
		fmt.Println("arm: the edge starts on", a.name)
		s.Programs.Edge = p.Edge
		return s.StartEdge()
	}
}

// hubOn starts the hub of an architecture.
func (s *site) hubOn(a arch) steps.Action {
	return func(ctx context.Context) error {
		p, err := s.built.of(ctx, a)
		if err != nil {
			return err
		}
		fmt.Println("arm: the hub starts on", a.name)
		s.Programs.Hub = p.Hub
		return s.StartHub()
	}
}

// kill kills both programs.
func (s *site) kill(context.Context) error {
	s.Close()
	return nil
}

// withClient returns an action that calls fn with a new connection.
func withClient(addr string, fn func(context.Context, jetstream.JetStream) error) steps.Action {
	return func(ctx context.Context) error {
		nc, err := nats.Connect(addr, nats.Timeout(steps.Patience), nats.NoReconnect())
		if err != nil {
			return err
		}
		defer nc.Close()
		js, err := jetstream.New(nc)
		if err != nil {
			return err
		}
		return fn(ctx, js)
	}
}
