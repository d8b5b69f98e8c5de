//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/udprelay"
	"petiole/sync/link"
	"petiole/test/faults/rig"
)

// The names of the exported stream at the edge and at the hub.
const (
	stream    = "READINGS"
	hubStream = "PLANT"
	subject   = "plant.press.7"
)

// The sizes of the IP and UDP headers, in bytes.
const (
	headers4 = 20 + 8
	headers6 = 40 + 8
)

// month is the billing period of a data contract.
const month = 30 * 24 * time.Hour

// meter counts the packets and bytes that pass through a UDP relay, in both directions.
type meter struct {
	mu      sync.Mutex
	packets int
	bytes   int
	times   []time.Time
	passed  chan struct{} // signals that a packet has passed
}

func newMeter(r *udprelay.Relay) *meter {
	m := &meter{passed: make(chan struct{}, 1)}
	each := func(size int) {
		m.mu.Lock()
		m.packets++
		m.bytes += size
		m.times = append(m.times, time.Now())
		m.mu.Unlock()
		select {
		case m.passed <- struct{}{}:
		default:
		}
	}
	r.OnUp(each)
	r.OnDown(each)
	return m
}

// take returns the number of packets and bytes that have passed the relay since the last call.
func (m *meter) take() (packets, bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	packets, bytes = m.packets, m.bytes
	m.packets, m.bytes = 0, 0
	return packets, bytes
}

// quiet waits until no packet has passed the relay for the duration d.
func (m *meter) quiet(ctx context.Context, d time.Duration) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-m.passed:
		case <-time.After(d):
			return nil
		}
	}
}

// linked starts hub and edge with a UDP relay between them, and returns when a first message has
// reached the hub. The text in more is added to the edge's configuration.
func linked(ctx context.Context, s *rig.Site, more string) (*meter, *nats.Conn, func(), error) {
	relay, err := udprelay.New("127.0.0.1:9") // a placeholder address: nothing is sent before the real target is set
	if err != nil {
		return nil, nil, nil, err
	}
	stop := func() { relay.Close() }
	s.Uplink = relay.Addr()
	if err := errors.Join(s.Prepare(), s.WriteEdgeConfig(more)); err != nil {
		return nil, nil, stop, err
	}
	if err := relay.SetTarget(s.LinkAddr); err != nil {
		return nil, nil, stop, err
	}
	m := newMeter(relay)
	if err := errors.Join(s.StartHub(), s.StartEdge()); err != nil {
		return nil, nil, stop, err
	}
	if err := s.CreateStream(ctx, stream, "plant.>"); err != nil {
		return nil, nil, stop, err
	}
	nc, err := nats.Connect(s.EdgeURL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return nil, nil, stop, err
	}
	stop = func() { nc.Close(); relay.Close() }
	if err := publish(ctx, nc, 0); err != nil {
		return nil, nil, stop, err
	}
	return m, nc, stop, s.WaitHub(ctx, hubStream, 1)
}

// publish sends sensor reading number i, which is 90 bytes of JSON, and waits for its
// acknowledgement.
func publish(ctx context.Context, nc *nats.Conn, i int) error {
	return publishTo(ctx, nc, subject, i)
}

func publishTo(ctx context.Context, nc *nats.Conn, subject string, i int) error {
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	data := fmt.Sprintf(`{"ts":"2026-03-14T09:%02d:%02d.%03dZ","line":4,"temp":%.2f,"bar":%.2f,"rpm":%d,"state":"run"}`,
		i/60%60, i%60, i*379%1000, 60+float64(i*37%100)/20, 6+float64(i*53%100)/100, 480+i*7%40)
	if len(data) != 90 {
		return fmt.Errorf("%q has %d bytes", data, len(data))
	}
	_, err = js.Publish(ctx, subject, []byte(data))
	return err
}

// subscribe makes 100 subscriptions on the connection at, to subjects with the prefix below. It
// returns when each of them can be reached from other, a client at the other end of the link.
func subscribe(ctx context.Context, at, other *nats.Conn, below string) error {
	const subscriptions = 100
	for i := range subscriptions {
		if err := rig.Respond(at, fmt.Sprint(below, ".", i)); err != nil {
			return err
		}
	}
	for i := range subscriptions {
		if err := rig.AwaitResponder(ctx, other, fmt.Sprint(below, ".", i)); err != nil {
			return err
		}
	}
	return nil
}

// idle measures the traffic of an idle link over o.pings whole ping intervals.
func (o options) idle(ctx context.Context, s *rig.Site) error {
	s.Permissions = `publish: "alarm.>", subscribe: "cmd.>"`
	m, edge, stop, err := linked(ctx, s, `live: [{ up: "alarm.>" }, { down: "cmd.>" }]`)
	defer stop()
	if err != nil {
		return err
	}
	hub, err := nats.Connect(s.HubURL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer hub.Close()
	if err := errors.Join(subscribe(ctx, edge, hub, "cmd"), subscribe(ctx, hub, edge, "alarm")); err != nil {
		return err
	}
	const pause = 2 * time.Second // a silence of this length means that an exchange of packets has ended
	// Wait for the edge's first status report to the hub, which may be late. This does not lengthen
	// the run, because the first ping comes only after 25 s.
	if err := m.quiet(ctx, 5*pause); err != nil {
		return err
	}
	latest := func() time.Time {
		m.mu.Lock()
		defer m.mu.Unlock()
		return m.times[len(m.times)-1]
	}
	exchange := func() error {
		select {
		case <-m.passed:
			return m.quiet(ctx, pause)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	// Between its first two pings, a connection tests whether a firewall forgets it. That does not
	// recur, so it has a limit of its own.
	m.take()
	for began := latest(); latest().Sub(began) < 2*link.DefaultPing-time.Second/2; {
		if err := exchange(); err != nil {
			return err
		}
	}
	_, first := m.take()
	if err := limit("first two pings, with the firewall's test", float64(first), 300, "bytes"); err != nil {
		return err
	}
	began := latest()
	for range o.pings {
		if err := exchange(); err != nil {
			return err
		}
	}
	packets, bytes := m.take()
	took := latest().Sub(began)
	fmt.Printf("  idle link: %d packets of %d bytes in %v\n", packets, bytes, took.Round(time.Millisecond))
	per := func(headers int) float64 {
		return float64(bytes+packets*headers) * float64(month) / float64(took) / 1e6
	}
	return errors.Join(limit("idle link, IPv4", per(headers4), 15, "MB a month"), limit("idle link, IPv6", per(headers6), 20, "MB a month"))
}

// messages measures the bytes on the link per message, at one small message a second.
func (o options) messages(ctx context.Context, s *rig.Site) error {
	return o.oneASecond(ctx, s, "90 B once a second, UDP payload", 160)
}

// linger measures the bytes on the link per message if messages may wait for others to share a
// batch.
func (o options) linger(ctx context.Context, s *rig.Site) error {
	s.Linger = 5 * time.Second
	return o.oneASecond(ctx, s, fmt.Sprintf("90 B once a second, linger %v, UDP payload", s.Linger), 60)
}

// readings is how many messages oneASecond counts, also in the short form. QUIC repeats packets when a
// busy machine delays a program, and one such event outweighs the margin of ten messages.
const readings = 60

// oneASecond publishes one message per second after a warm-up, and counts the bytes on the link.
// Counting starts and ends while the link is silent.
func (o options) oneASecond(ctx context.Context, s *rig.Site, what string, most float64) error {
	m, nc, stop, err := linked(ctx, s, "")
	defer stop()
	if err != nil {
		return err
	}
	next := 1
	send := func(n int) (packets, bytes int, err error) {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for range n {
			if err := publish(ctx, nc, next); err != nil {
				return 0, 0, err
			}
			next++
			select {
			case <-tick.C:
			case <-ctx.Done():
				return 0, 0, ctx.Err()
			}
		}
		err = m.quiet(ctx, s.Linger+time.Second)
		packets, bytes = m.take()
		return packets, bytes, err
	}
	if _, _, err := send(3); err != nil {
		return err
	}
	packets, bytes, err := send(readings)
	if err != nil {
		return err
	}
	fmt.Printf("  %d messages: %d packets of %d bytes\n", readings, packets, bytes)
	return limit(what, float64(bytes)/readings, most, "bytes a message")
}
