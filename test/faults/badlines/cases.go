//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"petiole/test/faults/rig"
)

// drain measures requests beside a backlog on a thin line whose queue holds ten seconds.
func (o *options) drain(ctx context.Context) error {
	thin := rig.Shape{Rate: 50_000, RTT: 300 * time.Millisecond, Queue: 10 * time.Second}
	return each([]string{"quic", "tcp", "proxy"}, func(way string) error {
		return o.withSite("drain-"+way, thin, func(s *site) error {
			link := "carrier: " + way
			if way == "proxy" {
				link = "carrier: tcp, " + proxyKey("secret")
				if err := s.startProxy(ctx, linkPort); err != nil {
					return err
				}
			}
			if err := s.startEdge(ctx, link); err != nil {
				return err
			}
			if err := errors.Join(rig.AwaitResponder(ctx, s.edge, "ask"), s.publish(ctx, 10_000), s.await(ctx, 1)); err != nil {
				return err
			}
			before, err := s.arrived(ctx)
			if err != nil {
				return err
			}
			var times []time.Duration
			begun := time.Now()
			for range o.size(60, 8) {
				sent := time.Now()
				if _, err := s.edge.Request("ask", nil, rig.Patience); err != nil {
					return fmt.Errorf("request %d: %w", len(times), err)
				}
				times = append(times, time.Since(sent))
				if err := rig.Pause(ctx, time.Second-time.Since(sent)); err != nil {
					return err
				}
			}
			after, err := s.arrived(ctx)
			if err == nil && (after == before || after == s.published) {
				err = fmt.Errorf("the backlog did not drain beside the requests: %d, then %d of %d messages", before, after, s.published)
			}
			share := 100 * float64(after-before) * messageSize * 8 / time.Since(begun).Seconds() / float64(thin.Rate)
			return errors.Join(err, o.judge(fmt.Sprintf("median request over %s, beside payload at %.0f %% of the line", way, share), median(times), time.Second))
		})
	})
}

// switchCarriers passes through every change between four states of the line: open, without UDP,
// without TCP, and without both. Messages are under way at each change.
func (o *options) switchCarriers(ctx context.Context) error {
	const open, noUDP, noTCP, neither = 0, 1, 2, 3
	states := []int{noUDP, open, noTCP, noUDP, neither, open, neither, noTCP, neither, noUDP, noTCP, open, noUDP}
	states = states[:o.size(len(states), 3)]
	step := o.size(200_000, 9000) / len(states)
	return o.withSite("switch", rig.Shape{Rate: 20_000_000, RTT: 20 * time.Millisecond, Queue: 200 * time.Millisecond}, func(s *site) error {
		s.line.Cut(true)
		if err := errors.Join(s.startEdge(ctx, ""), s.publish(ctx, step)); err != nil {
			return err
		}
		s.line.DropTCP.Store(false)
		if err := errors.Join(s.startEdge(ctx, ""), s.await(ctx, 1)); err != nil {
			return err
		}
		if err := o.judge("first message without UDP, from the edge's start", time.Since(s.Edge.Started()), 2*time.Second); err != nil {
			return err
		}
		for i, state := range states[1:] {
			if err := s.publish(ctx, step); err != nil {
				return err
			}
			s.line.DropUDP.Store(state&noUDP != 0)
			s.line.DropTCP.Store(state&noTCP != 0)
			changed, err := time.Now(), error(nil)
			if state == neither {
				err = rig.Pause(ctx, 10*time.Second)
			} else {
				err = s.await(ctx, s.published-uint64(step/2))
			}
			if err != nil {
				return fmt.Errorf("after state %d, in state %d: %w", states[i], state, err)
			}
			fmt.Printf("badlines: switch: state %d to %d took %v\n", states[i], state, time.Since(changed).Round(100*time.Millisecond))
		}
		return s.verify(ctx)
	})
}

// proxy gives the edge a proxy as its only way out.
func (o *options) proxy(ctx context.Context) error {
	type attempt struct {
		name, port, password string
		status               []string // `status` must show one of these
	}
	return each([]attempt{
		{"right", linkPort, "secret", []string{"through proxy"}},
		{"password", linkPort, "wrong", []string{"401", "407"}},
		{"port", "8443", "secret", []string{"403"}},
	}, func(a attempt) error {
		return o.withSite("proxy-"+a.name, rig.Shape{RTT: 10 * time.Millisecond, Queue: time.Second}, func(s *site) error {
			s.line.DropUDP.Store(true)
			if err := errors.Join(s.startProxy(ctx, a.port), s.startEdge(ctx, proxyKey(a.password))); err != nil {
				return err
			}
			if a.name == "right" {
				if err := errors.Join(s.publish(ctx, 100), s.verify(ctx)); err != nil {
					return err
				}
			}
			return s.awaitStatus(ctx, a.status...)
		})
	})
}

// comeBack cuts the line for 45 s, and measures the time from its return to the first message.
func (o *options) comeBack(ctx context.Context) error {
	times := make([]time.Duration, o.size(5, 1))
	runs := []int{0, 1, 2, 3, 4}[:len(times)]
	err := each(runs, func(i int) error {
		return o.withSite(fmt.Sprint("return-", i), rig.Shape{RTT: 300 * time.Millisecond, Queue: time.Second}, func(s *site) error {
			if err := s.startEdge(ctx, ""); err != nil {
				return err
			}
			if err := errors.Join(s.publish(ctx, 1), s.await(ctx, 1)); err != nil {
				return err
			}
			s.line.Cut(true)
			// The outages differ a little, so that they end at different phases of the edge's timers.
			outage := time.Duration(o.size(45, 8))*time.Second + time.Duration(i)*130*time.Millisecond
			if err := errors.Join(s.publish(ctx, 100), rig.Pause(ctx, outage)); err != nil {
				return err
			}
			s.line.Cut(false)
			back := time.Now()
			err := s.await(ctx, 2)
			times[i] = time.Since(back)
			return errors.Join(err, s.verify(ctx))
		})
	})
	return errors.Join(err, o.judge(fmt.Sprintf("median first message after an outage, of %v", times), median(times), 2*time.Second))
}

// rate compares the bytes on the wire with the configured rate, while a backlog drains.
func (o *options) rate(ctx context.Context) error {
	const bits = 256_000
	return each([]string{"quic", "tcp"}, func(carrier string) error {
		return o.withSite("rate-"+carrier, rig.Shape{RTT: 20 * time.Millisecond, Queue: time.Second}, func(s *site) error {
			if err := s.startEdge(ctx, fmt.Sprintf(`carrier: %s, rate: "%dkbit/s"`, carrier, bits/1000)); err != nil {
				return err
			}
			if err := errors.Join(s.publish(ctx, 30_000), s.await(ctx, 200)); err != nil {
				return err
			}
			before, _, err1 := s.line.Bytes()
			begun := time.Now()
			err2 := rig.Pause(ctx, time.Duration(o.size(60, 10))*time.Second)
			after, _, err3 := s.line.Bytes()
			share := 100 * float64(after-before) * 8 / time.Since(begun).Seconds() / bits
			fmt.Printf("badlines: rate over %s: %.1f %% of the configured rate on the wire\n", carrier, share)
			// A busy machine may send less. In ten seconds one burst counts for more.
			if share > float64(o.size(105, 115)) || share < float64(o.size(95, 1)) {
				return fmt.Errorf("the wire carried %.1f %% of the configured rate", share)
			}
			return errors.Join(err1, err2, err3)
		})
	})
}
