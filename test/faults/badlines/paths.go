//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"petiole/test/faults/rig"
)

// This file has the cases of paths that fail in part, and of what an idle or absent link costs.

var shopLine = rig.Shape{RTT: 40 * time.Millisecond, Queue: time.Second}

// linked starts the edge, and waits for a first message.
func (s *site) linked(ctx context.Context, link string) error {
	if err := s.startEdge(ctx, link); err != nil {
		return err
	}
	return errors.Join(s.publish(ctx, 1), s.await(ctx, 1))
}

// mtu drops large UDP packets while the link is up, and measures the time until the export goes on.
func (o *options) mtu(ctx context.Context) error {
	return o.withSite("mtu", shopLine, func(s *site) error {
		if err := s.linked(ctx, ""); err != nil {
			return err
		}
		s.line.MaxUDP.Store(1200)
		began := time.Now()
		if err := errors.Join(s.publish(ctx, 1000), s.verify(ctx)); err != nil {
			return err
		}
		return errors.Join(o.judge("the export goes on after the MTU has shrunk", time.Since(began), 20*time.Second), s.awaitStatus(ctx, "TCP port"))
	})
}

// judgeCost measures the line's traffic for a while, and compares it with a limit in megabytes a month.
func (o *options) judgeCost(ctx context.Context, s *site, what string, sample time.Duration, limit float64) error {
	up, down, err1 := s.line.Bytes()
	began := time.Now()
	err2 := rig.Pause(ctx, sample)
	up2, down2, err3 := s.line.Bytes()
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	mb := float64(up2+down2-up-down) / time.Since(began).Hours() * 30 * 24 / 1e6
	fmt.Printf("badlines: %s: %.1f MB a month (limit %v)\n", what, mb, limit)
	if mb > limit && !o.short {
		return fmt.Errorf("%s: %.1f MB a month, want at most %v", what, mb, limit)
	}
	return nil
}

// idle measures a link without work, once its start has passed.
func (o *options) idle(ctx context.Context) error {
	limits := map[string]float64{"quic": 15, "tcp": 25}
	return each([]string{"quic", "tcp"}, func(carrier string) error {
		return o.withSite("idle-"+carrier, shopLine, func(s *site) error {
			s.line.DropUDP.Store(carrier == "tcp")
			if err := errors.Join(s.linked(ctx, ""), rig.Pause(ctx, 2*time.Minute)); err != nil {
				return err
			}
			return o.judgeCost(ctx, s, "an idle link over "+carrier, 550*time.Second, limits[carrier]) // whole intervals of both transports
		})
	})
}

// nat puts an idle edge behind a NAT that forgets a binding after 20 s.
func (o *options) nat(ctx context.Context) error {
	return o.withSite("nat", shopLine, func(s *site) error {
		s.line.ForgetUDP(20 * time.Second)
		if err := s.linked(ctx, ""); err != nil {
			return err
		}
		if err := errors.Join(rig.Pause(ctx, 25*time.Second), s.awaitStatus(ctx, "every 15s")); err != nil || o.short {
			return err
		}
		return o.judgeCost(ctx, s, "an idle link behind a forgetful NAT", 5*time.Minute, 30)
	})
}

// outage uses up the budget, so that the pace of a long outage begins after two minutes. The line is then
// silent, or the hub's machine answers with errors.
func (o *options) outage(ctx context.Context) error {
	return each([]string{"silent", "stopped"}, func(hub string) error {
		return o.withSite("outage-"+hub, shopLine, func(s *site) error {
			if err := errors.Join(s.linked(ctx, "monthly: 1MB"), rig.AwaitResponder(ctx, s.edge, "alarm")); err != nil {
				return err
			}
			if err := errors.Join(s.edge.Publish("alarm", noise(1_000_000)), s.awaitStatus(ctx, "only traffic of high priority")); err != nil {
				return err
			}
			if hub == "silent" {
				s.line.Cut(true)
			} else if err := s.Hub.Stop(rig.StopTimeout); err != nil {
				return err
			}
			if err := rig.Pause(ctx, 3*time.Minute); err != nil {
				return err
			}
			return o.judgeCost(ctx, s, "an outage with a "+hub+" hub", 14*time.Minute, 25)
		})
	})
}
