//go:build linux

package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

const (
	stream    = "ROWS"
	imported  = "DOWN" // a stream of the hub that the edge may import
	linkPort  = "7443"
	proxyAddr = rig.LineHub + ":3128"
)

// site is an edge and a hub at the ends of a line, each with a client.
type site struct {
	*rig.Site
	line      *rig.Line
	edge, hub *nats.Conn
	more      string // further keys of the edge's file
	size      int    // of the backlog's messages
	down      bool   // the backlog is in the hub's stream that the edge imports
	published uint64
}

// withSite starts a hub, and calls fn. The edge is not started yet.
func (o *options) withSite(name string, shape rig.Shape, fn func(*site) error) (err error) {
	s := &site{size: messageSize, Site: &rig.Site{
		Dir: filepath.Join(o.dir, name), Programs: o.programs, Exports: []rig.Export{{Stream: stream, To: stream}},
		Permissions: `publish: ["ask", "alarm"], subscribe: "ask"`, Read: []string{imported}, Uplink: rig.LineHub + ":" + linkPort,
	}}
	if err := os.MkdirAll(s.Dir, 0o755); err != nil {
		return err
	}
	if err := s.Prepare(); err != nil {
		return err
	}
	s.LinkAddr = s.Uplink
	if err := s.WriteHubConfig(); err != nil {
		return err
	}
	if s.line, err = rig.NewLine(shape); err != nil {
		return err
	}
	defer s.line.Close()
	defer s.Close()
	if s.hub, err = start(s.line.Hub, s.StartHub, s.HubURL()); err != nil {
		return err
	}
	defer s.hub.Close()
	err = fn(s)
	if s.edge != nil {
		s.edge.Close()
		if err != nil {
			err = fmt.Errorf("%s: %w\nthe edge's log ends with:\n%s", name, err, s.Edge.Log(1500))
		}
	}
	return err
}

// start starts a program in a namespace, and connects a client to it.
func start(n *rig.Namespace, program func() error, url string) (nc *nats.Conn, err error) {
	err = n.Do(func() error {
		if err := program(); err != nil {
			return err
		}
		nc, err = nats.Connect(url, nats.Timeout(rig.Patience), nats.NoReconnect())
		return err
	})
	return nc, err
}

// startEdge starts the edge with the given keys in its `link` block. An edge that runs is stopped
// first. Requests on the subjects "ask" and "alarm" cross the link upwards, the latter with high
// priority, and the hub's client answers them.
func (s *site) startEdge(ctx context.Context, link string) (err error) {
	if s.edge != nil {
		s.edge.Close()
		if s.Edge.Alive() {
			if err := s.Edge.Stop(rig.StopTimeout); err != nil {
				return err
			}
		}
	} else if err := errors.Join(rig.Respond(s.hub, "ask"), rig.Respond(s.hub, "alarm")); err != nil {
		return err
	}
	if err := s.WriteEdgeConfig("live: [{ up: ask }, { up: alarm, priority: high }]\nlink { " + link + " }\n" + s.more); err != nil {
		return err
	}
	if s.edge, err = start(s.line.Edge, s.StartEdge, s.EdgeURL()); err != nil {
		return err
	}
	return s.line.Edge.Do(func() error { return s.CreateStream(ctx, stream, "rows") })
}

// startProxy starts tinyproxy beside the hub. It lets the user "shop" connect to one port.
func (s *site) startProxy(ctx context.Context, port string) error {
	conf, err := rig.WriteFile(s.Dir, "proxy.conf", fmt.Sprintf("Listen %s\nPort 3128\nBasicAuth shop secret\nConnectPort %s\n", rig.LineHub, port))
	if err != nil {
		return err
	}
	var proxy *rig.Process
	err = s.line.Hub.Do(func() error { // the proxy ends with the namespace
		proxy, err = rig.Start("proxy", filepath.Join(s.Dir, "proxy.log"), "tinyproxy", "-d", "-c", conf)
		return err
	})
	if err != nil {
		return fmt.Errorf("%w; install the package tinyproxy-bin", err)
	}
	return rig.Retry(ctx, func(context.Context) error {
		if log := proxy.Log(4000); !strings.Contains(log, "Accepting connections") {
			return fmt.Errorf("the proxy is not ready: %s", log)
		}
		return nil
	})
}

// proxyKey returns the edge's key for the proxy.
func proxyKey(password string) string {
	return fmt.Sprintf("proxy: \"http://shop:%s@%s\"", password, proxyAddr)
}

const messageSize = 128

// ends returns the clients at the backlog's origin and at its destination, and the stream's name.
func (s *site) ends() (from, to *nats.Conn, name string) {
	if s.down {
		return s.hub, s.edge, imported
	}
	return s.edge, s.hub, stream
}

// publish adds n messages to the backlog. Each holds its number and bytes that do not compress.
func (s *site) publish(ctx context.Context, n int) error {
	from, _, name := s.ends()
	js, err := jetstream.New(from, jetstream.WithPublishAsyncMaxPending(min(4<<20/s.size, 4000)))
	if err != nil {
		return err
	}
	random := rand.NewChaCha8([32]byte{byte(s.published), byte(s.published >> 8), byte(s.published >> 16)})
	for range n {
		s.published++
		data := make([]byte, s.size)
		_, _ = random.Read(data) // never fails
		binary.BigEndian.PutUint64(data, s.published)
		if _, err := js.PublishAsync(strings.ToLower(name), data, jetstream.WithStallWait(rig.Patience)); err != nil {
			return err
		}
	}
	select { // a refused publish shows later, as a message that never reaches the hub
	case <-js.PublishAsyncComplete():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// arrived returns how many messages have crossed.
func (s *site) arrived(ctx context.Context) (uint64, error) {
	_, to, name := s.ends()
	n, _, err := rig.StreamLast(ctx, to, name)
	return n, err
}

// await waits until at least want messages have crossed.
func (s *site) await(ctx context.Context, want uint64) error {
	return rig.Retry(ctx, func(ctx context.Context) error {
		n, err := s.arrived(ctx)
		if err == nil && n < want {
			err = fmt.Errorf("%d of %d messages have crossed", n, want)
		}
		return err
	})
}

// awaitStatus waits until `edge status` shows one of the texts.
func (s *site) awaitStatus(ctx context.Context, texts ...string) error {
	return awaitOutput(ctx, func(ctx context.Context) (string, error) { return s.EdgeCommand(ctx, "status") }, texts...)
}

// awaitOutput repeats a command until it prints one of the texts.
func awaitOutput(ctx context.Context, command func(context.Context) (string, error), texts ...string) error {
	return rig.Retry(ctx, func(ctx context.Context) error {
		out, err := command(ctx) // `status` fails while the program is not well, but still prints
		for _, text := range texts {
			if strings.Contains(out, text) {
				return nil
			}
		}
		return errors.Join(fmt.Errorf("the output lacks %q:\n%s", texts, out), err, rig.Pause(ctx, 200*time.Millisecond))
	})
}

// verify checks that each published message has crossed once, in order.
func (s *site) verify(ctx context.Context) error {
	if err := s.await(ctx, s.published); err != nil {
		return err
	}
	_, to, name := s.ends()
	js, err := jetstream.New(to)
	if err != nil {
		return err
	}
	reader, err := js.OrderedConsumer(ctx, name, jetstream.OrderedConsumerConfig{})
	if err != nil {
		return err
	}
	messages, err := reader.Messages()
	if err != nil {
		return err
	}
	defer messages.Stop()
	for want := uint64(1); want <= s.published; want++ {
		m, err := messages.Next(jetstream.NextContext(ctx))
		if err != nil {
			return err
		}
		if got := binary.BigEndian.Uint64(m.Data()); got != want {
			return fmt.Errorf("the copy's message %d has the number %d", want, got)
		}
	}
	n, err := s.arrived(ctx)
	if err == nil && n != s.published {
		err = fmt.Errorf("the copy has %d messages, want %d", n, s.published)
	}
	return err
}
