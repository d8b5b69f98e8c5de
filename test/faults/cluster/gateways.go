//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

const gatewayPort = ":7222"

// side is one of the two clusters that a gateway connects, with a client on each node.
type side struct {
	*rig.Cluster
	far     *side
	clients []jetstream.JetStream
}

// gateways interrupts and restores the network between two clusters that a gateway connects.
func (o *options) gateways(ctx context.Context) error {
	return o.withCluster("east", o.programs.Hub, func(a *rig.Cluster) error {
		return o.withCluster("west", o.programs.Hub, func(b *rig.Cluster) (err error) {
			a.Name, b.Name = "east", "west"
			sides := []*side{{Cluster: a}, {Cluster: b}}
			for i, s := range sides {
				s.far = sides[1-i]
				for _, n := range s.Nodes {
					n.Name = s.Name + "-" + n.Name
				}
			}
			var w network
			defer func() { err = errors.Join(err, w.close()) }()
			if err := w.build(&rig.Cluster{Dir: a.Dir, Nodes: slices.Concat(a.Nodes, b.Nodes)}); err != nil {
				return err
			}
			for _, s := range sides {
				defer s.disconnect()
				if err := s.start(ctx); err != nil {
					return err
				}
			}
			if err := o.cutGateways(ctx, &w, sides[0], sides[1]); err != nil {
				return err
			}
			return sides[0].publishUnwanted(ctx)
		})
	})
}

// start starts the cluster, with a gateway to one node of the other cluster. It creates a stream
// there, and a subscriber in the queue group that has members in both clusters.
func (s *side) start(ctx context.Context) error {
	for _, n := range s.Nodes {
		n.More = fmt.Sprintf("gateway { name: %s, listen: %q, authorization { user: gateway, password: rig }, gateways: [{ name: %s, url: %q }] }",
			s.Name, "0.0.0.0"+gatewayPort, s.far.Name, "nats://"+hostOf(s.far.Nodes[0])+gatewayPort)
	}
	if err := s.Start(s.Nodes...); err != nil {
		return err
	}
	for _, n := range s.Nodes {
		js, err := connect(n)
		if err != nil {
			return err
		}
		s.clients = append(s.clients, js)
	}
	for _, subject := range []string{"ask.any", "ask." + s.Name} {
		_, err := s.clients[2].Conn().QueueSubscribe(subject, "members", func(m *nats.Msg) {
			_ = m.Respond([]byte(s.Name)) // ignore the error: the requester notices a missing response
		})
		if err != nil {
			return err
		}
	}
	return s.CreateStream(ctx, s.Name, s.Name)
}

func (s *side) disconnect() {
	for _, js := range s.clients {
		js.Conn().Close()
	}
}

func (o *options) cutGateways(ctx context.Context, w *network, a, b *side) error {
	var longest time.Duration
	for round := range o.faults {
		ways := [][]way{slices.Concat(a.outward(), b.outward()), a.outward(), b.outward()}[round%3]
		if err := w.cut(ways); err != nil {
			return err
		}
		end := time.Now().Add(time.Duration(2000+o.rand.IntN(10_000)) * time.Millisecond)
		if err := errors.Join(a.workAlone(ctx, round), b.workAlone(ctx, round)); err != nil {
			return fmt.Errorf("during cut %d: %w", round, err)
		}
		_ = rig.Pause(ctx, time.Until(end))
		if err := w.heal(); err != nil {
			return err
		}
		healed := time.Now()
		if err := errors.Join(a.reachFar(ctx, round), b.reachFar(ctx, round)); err != nil {
			return fmt.Errorf("after cut %d: %w", round, err)
		}
		longest = max(longest, time.Since(healed).Round(time.Millisecond))
	}
	acked := o.faults * (len(a.Nodes) + len(b.Nodes))
	for _, s := range []*side{a, b} {
		held, err := rig.ReadStream(ctx, s.far.clients[0].Conn(), s.Name, 1)
		if err != nil {
			return fmt.Errorf("read stream %s through the gateway: %w", s.Name, err)
		}
		if len(held) != acked {
			return fmt.Errorf("stream %s: %d acknowledged, %d found", s.Name, acked, len(held))
		}
	}
	fmt.Printf("cluster: gateways: %d cuts, %d acknowledged and found, all reachable at most %v after healing\n", o.faults, 2*acked, longest)
	if o.check && longest > 5*time.Second {
		return errors.New("the goal is 5 s")
	}
	return nil
}

func (s *side) outward() (ways []way) {
	for _, from := range s.Nodes {
		for _, to := range s.far.Nodes {
			ways = append(ways, way{from, to})
		}
	}
	return ways
}

// workAlone creates a stream and uses only the local cluster.
func (s *side) workAlone(ctx context.Context, round int) error {
	name := fmt.Sprint(s.Name, round)
	if err := s.CreateStream(ctx, name, name); err != nil {
		return err
	}
	return s.use(ctx, s, round)
}

// reachFar sends requests and publishes to the other cluster. It also checks that requests to the
// queue group with members in both clusters are still answered by the local member.
func (s *side) reachFar(ctx context.Context, round int) error {
	if err := s.use(ctx, s.far, round); err != nil {
		return err
	}
	for _, js := range s.clients {
		m, err := js.Conn().Request("ask.any", nil, rig.Patience)
		if err != nil {
			return err
		}
		if string(m.Data) != s.Name {
			return fmt.Errorf("%s has answered a request from %s", m.Data, s.Name)
		}
	}
	return nil
}

// use makes the client of each node do three things with the cluster to: send a request to its
// responder, publish to its stream, and look up its newest stream.
func (s *side) use(ctx context.Context, to *side, round int) error {
	for i, js := range s.clients {
		err := rig.Retry(ctx, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_, asking := js.Conn().RequestWithContext(ctx, "ask."+to.Name, nil)
			_, publishing := js.Publish(ctx, to.Name, nil, jetstream.WithMsgID(fmt.Sprint(s.Nodes[i].Name, round)), jetstream.WithRetryAttempts(0))
			_, looking := js.Stream(ctx, fmt.Sprint(to.Name, round))
			return errors.Join(asking, publishing, looking)
		})
		if err != nil {
			return fmt.Errorf("use %s from %s: %w", to.Name, s.Nodes[i].Name, err)
		}
	}
	return nil
}

// publishUnwanted publishes on subjects that the other cluster has no interest in, and checks that
// almost no bytes cross the gateway.
func (s *side) publishUnwanted(ctx context.Context) error {
	began := time.Now()
	before, err := s.far.gatewayBytes()
	if err != nil {
		return err
	}
	data, published := make([]byte, 64<<10), 0
	for range 10 {
		for _, js := range s.clients {
			for _, subject := range []string{"nobody", "ask.any", s.Name + "0"} { // the last subject belongs to a local stream that the other cluster does not read
				if err := js.Conn().Publish(subject, data); err != nil {
					return err
				}
				published += len(data)
			}
		}
		_ = rig.Pause(ctx, 300*time.Millisecond)
	}
	after, err := s.far.gatewayBytes()
	if err != nil {
		return err
	}
	rate := float64(after-before) / time.Since(began).Seconds() / float64(len(s.Nodes))
	fmt.Printf("cluster: gateways: %d unwanted bytes published, %d crossed, %.0f a second on a connection\n", published, after-before, rate)
	if rate >= 1000 {
		return errors.New("the limit is 1000")
	}
	return nil
}

// gatewayBytes asks the kernel how many bytes the cluster's inbound gateway connections have
// received.
func (s *side) gatewayBytes() (sum int64, err error) {
	for _, n := range s.Nodes {
		args := append(slices.Clone(n.Wrapper), "ss", "-tin", "state", "established", "sport", "=", gatewayPort)
		out, err := exec.Command(args[0], args[1:]...).Output()
		if err != nil {
			return 0, fmt.Errorf("ss: %w", err)
		}
		for field := range strings.FieldsSeq(string(out)) {
			if digits, ok := strings.CutPrefix(field, "bytes_received:"); ok {
				received, err := strconv.ParseInt(digits, 10, 64)
				if err != nil {
					return 0, fmt.Errorf("ss: %w", err)
				}
				sum += received
			}
		}
	}
	if sum == 0 {
		return 0, errors.New("ss shows no gateway connection")
	}
	return sum, nil
}
