//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// This file has the cases of lines that lose packets.

const pictureSize = 100_000

// Parts of the status.
const (
	onTCP     = "because lost packets slow QUIC down"
	heldUp    = "QUIC; lost packets slow the backlog down: "
	congested = "the line is congested" // over either transport: the link stays on TCP if that is twice as fast
)

// lossy is a site whose backlog crosses such a line.
type lossy struct {
	name  string
	shape rig.Shape
	down  bool   // the backlog is an import
	link  string // keys of the edge's block `link`
	noBBR bool   // the kernel refuses it to both ends
	udp   int    // the bits per second to which a firewall throttles UDP; 0: none
	proxy bool

	status string  // what both ends come to say
	share  float64 // the least percentage of the line afterwards
}

// loss sends a backlog over lines on which QUIC is slow, and checks what the link does about that.
func (o *options) loss(ctx context.Context) error {
	clean := rig.LTE
	clean.Loss = 0
	all := []lossy{
		{name: "up", shape: rig.LTE, status: onTCP, share: 80},
		{name: "down", shape: rig.LTE, down: true, status: onTCP, share: 80},
		{name: "throttled", shape: clean, udp: 256_000, noBBR: true, status: onTCP, share: 85},
		{name: "throttled-down", shape: clean, udp: 1_000_000, down: true, status: onTCP, share: 85},
		{name: "proxy", shape: clean, udp: 256_000, proxy: true, link: proxyKey("secret"), status: "through proxy", share: 85},
		{name: "no-bbr", shape: rig.LTE, noBBR: true, status: heldUp + "the edge lacks the congestion control BBR"},
		{name: "no-bbr-down", shape: rig.LTE, noBBR: true, down: true, status: heldUp + "the hub lacks the congestion control BBR"},
		{name: "budget", shape: rig.LTE, link: "monthly: 1GB", status: heldUp + "the link saves its monthly budget"},
	}
	return each(all[:o.size(len(all), 3)], func(l lossy) error {
		return o.withBacklog(ctx, "loss-"+l.name, &l, func(s *site) error {
			if err := s.awaitTransport(ctx, l.status); err != nil {
				return err
			}
			share, _, err := o.measureShares(ctx, s, &l, &rig.Neighbour{})
			if err := errors.Join(err, o.judgeShare("the backlog of "+l.name, share, l.share)); err != nil || l.share == 0 {
				return errors.Join(err, s.checkWell(ctx))
			}
			if err := errors.Join(s.verify(ctx), s.checkWell(ctx)); err != nil || o.short {
				return err
			}
			return errors.Join(s.awaitStatus(ctx, " QUIC\n"), s.checkLinks())
		})
	})
}

// neighbour sends a backlog beside a cubic transfer, over lines whose losses only look random.
func (o *options) neighbour(ctx context.Context) error {
	var all []lossy
	for _, line := range rig.CongestedLines {
		all = append(all, lossy{name: line.Name + "-up", shape: line.Shape}, lossy{name: line.Name + "-down", shape: line.Shape, down: true})
	}
	return each(all[:o.size(len(all), 1)], func(l lossy) error {
		return o.withBacklog(ctx, "neighbour-"+l.name, &l, func(s *site) error {
			n, err := s.line.StartNeighbour(l.down)
			if err != nil {
				return err
			}
			defer n.Close()
			if err := s.awaitTransport(ctx, congested); err != nil {
				return err
			}
			_, share, err := o.measureShares(ctx, s, &l, n)
			// Two cubic transfers get 29 % each of the line shallow, and one beside BBR gets 9 %.
			return errors.Join(err, o.judgeShare("the neighbour on "+l.name, share, 20), s.checkWell(ctx), s.checkLinks())
		})
	})
}

// withBacklog stores pictures for a minute of the line, and calls fn when the first one has crossed.
func (o *options) withBacklog(ctx context.Context, name string, l *lossy, fn func(*site) error) error {
	return o.withSite(name, l.shape, func(s *site) error {
		s.size, s.down = pictureSize, l.down
		s.line.UDPRate.Store(int64(l.udp))
		if err := s.line.SetCongestionControl("cubic", l.noBBR); err != nil {
			return err
		}
		if l.proxy {
			if err := s.startProxy(ctx, linkPort); err != nil {
				return err
			}
		}
		if l.down {
			s.more = "imports: [" + imported + "]\n"
			js, _ := jetstream.New(s.hub) // fails only for bad options
			if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: imported, Subjects: []string{"down"}}); err != nil {
				return err
			}
		}
		if err := s.startEdge(ctx, l.link); err != nil {
			return err
		}
		if err := errors.Join(s.publish(ctx, l.shape.Rate/8*o.size(60, 30)/pictureSize), s.await(ctx, 1)); err != nil {
			return err
		}
		return fn(s)
	})
}

// awaitTransport waits until edge and hub both have the text in what they say about the link's transport.
func (s *site) awaitTransport(ctx context.Context, text string) error {
	if err := s.awaitStatus(ctx, text); err != nil {
		return err
	}
	return awaitOutput(ctx, func(ctx context.Context) (string, error) { return s.HubCommand(ctx, "edges", "show", "rig-edge") }, text)
}

// measureShares returns the percentages of the line that the backlog and a neighbour take, once they have settled.
func (o *options) measureShares(ctx context.Context, s *site, l *lossy, n *rig.Neighbour) (backlog, neighbour float64, _ error) {
	err1 := rig.Pause(ctx, time.Duration(o.size(10, 2))*time.Second)
	before, err2 := s.arrived(ctx)
	began, others := time.Now(), n.Arrived.Load()
	err3 := rig.Pause(ctx, time.Duration(o.size(20, 5))*time.Second)
	after, err4 := s.arrived(ctx)
	took := time.Since(began)
	return l.shape.Share(int64(after-before)*pictureSize, took), l.shape.Share(n.Arrived.Load()-others, took), errors.Join(err1, err2, err3, err4)
}

// judgeShare prints a share of the line. In the long form it fails if that is below the least one.
func (o *options) judgeShare(what string, share, least float64) error {
	fmt.Printf("badlines: %s: %.0f %% of the line (at least %.0f)\n", what, share, least)
	if share < least && !o.short {
		return fmt.Errorf("%s has %.0f %% of the line, want at least %.0f", what, share, least)
	}
	return nil
}

// checkWell fails if either end has an alarm.
func (s *site) checkWell(ctx context.Context) error {
	_, err1 := s.EdgeCommand(ctx, "status", "--check")
	_, err2 := s.HubCommand(ctx, "status", "--check")
	return errors.Join(err1, err2)
}

// checkLinks checks that the link has at most changed and returned, and that the edge has warned of neither.
func (s *site) checkLinks() error {
	log := s.Edge.Log(1 << 20)
	if n := strings.Count(log, "link to hub is up"); n > 3 || strings.Contains(log, "link to hub ended") {
		return fmt.Errorf("the edge has had %d connections, want three at most, and no warning", n)
	}
	return nil
}
