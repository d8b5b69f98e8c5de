package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

const (
	pictureSize  = 100_000
	lineSales    = 300_000
	alarmSubject = "bench.alarm"
	alarmPause   = 250 * time.Millisecond
)

// lineSite runs one crossing.
type lineSite struct {
	crossing
	line      *rig.Line
	edge, hub *nats.Conn
	total     uint64        // the backlog's messages
	length    time.Duration // the longest measurement
	copied    string        // the stream at the far end
}

// run starts both ends, stores the backlog while the line is cut, and measures its crossing.
func (c crossing) run(ctx context.Context, program, work string, o *options) (_ []metric, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	s := &lineSite{crossing: c, length: 40*time.Second + 50*c.shape.RTT, copied: "COPY"}
	dir, err := os.MkdirTemp(work, "")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if s.line, err = rig.NewLine(c.shape); err != nil {
		return nil, err
	}
	defer s.line.Close()
	s.line.Cut(true)
	hub, edge, err := s.configure(program, dir, o)
	if err != nil {
		return nil, err
	}
	defer hub.kill()
	defer edge.kill()
	start := func(e *env, nc **nats.Conn) func() error {
		return func() (err error) {
			if err = e.start(); err == nil {
				*nc, err = e.connect()
			}
			return err
		}
	}
	if err := errors.Join(s.line.SetCongestionControl(c.control, false), s.line.Hub.Do(start(hub, &s.hub)), s.line.Edge.Do(start(edge, &s.edge))); err != nil {
		return nil, err
	}
	defer s.hub.Close()
	defer s.edge.Close()
	if err := s.fill(ctx, o); err != nil {
		return nil, err
	}
	if err := s.open(ctx); err != nil {
		return nil, err
	}
	return s.measure(ctx)
}

// configure writes the files of both ends.
func (s *lineSite) configure(program, dir string, o *options) (hub, edge *env, _ error) {
	l, err := newLinkEnd(s.peer, dir)
	if err != nil {
		return nil, nil, err
	}
	l.addr, l.streams, l.read = rig.LineHub+":7423", "COPY", "BENCH"
	hubConf := l.hubConf(s.peer, "")
	edgeConf := l.uplink() + fmt.Sprintf("live: [{ %s: %q, priority: high }]\n", when(s.down, hopDown)+when(!s.down, hopUp), alarmSubject)
	switch {
	case s.peer == peerNATS: // the certificate does not name the line's address, and the usual timeouts are too short for a satellite
		hubConf += fmt.Sprintf("jetstream { store_dir: \"%s/hub/js\", domain: hub }\n", dir)
		edgeConf = fmt.Sprintf("jetstream { store_dir: \"%s/edge/js\", domain: edge }\n", dir) + fmt.Sprintf(
			"leafnodes { remotes: [{ url: \"nats-leaf://%s:%s@%s\", tls { insecure: true, timeout: 10 }, first_info_timeout: \"10s\" }] }\n",
			linkUser, linkPassword, l.addr)
	case s.down:
		edgeConf, s.copied = edgeConf+"imports: [BENCH]\n", "BENCH"
	default:
		edgeConf += "exports: [{ stream: BENCH, to: COPY }]\n"
	}
	hub, err1 := newLinked(s.peer, o.hubOf(s.peer, program), dir, "hub", hubConf, o)
	edge, err2 := newLinked(s.peer, program, dir, "edge", edgeConf, o)
	return hub, edge, errors.Join(err1, err2)
}

// ends returns the clients at the backlog's origin and at its destination.
func (s *lineSite) ends() (from, to *nats.Conn) {
	if s.down {
		return s.hub, s.edge
	}
	return s.edge, s.hub
}

// fill stores the sales, or more pictures than the line carries during the measurement.
func (s *lineSite) fill(ctx context.Context, o *options) error {
	random := rand.NewChaCha8([32]byte{})
	message := func(uint64) []byte {
		data := make([]byte, pictureSize)
		_, _ = random.Read(data) // never fails
		return data
	}
	s.total = uint64(float64(s.shape.Rate)/8*s.length.Seconds())/pictureSize + 5
	pending := 40
	if s.sales {
		sales, err := readSales(o.csv)
		if err != nil {
			return err
		}
		s.total, pending, message = lineSales, asyncWindow, func(i uint64) []byte { return sales[i%uint64(len(sales))] }
	}
	from, _ := s.ends()
	js, _ := jetstream.New(from, jetstream.WithPublishAsyncMaxPending(pending)) // fails only for bad options
	if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "BENCH", Subjects: []string{"bench.js"}}); err != nil {
		return err
	}
	for i := range s.total {
		if _, err := js.PublishAsync("bench.js", message(i), jetstream.WithStallWait(rig.Patience)); err != nil {
			return fmt.Errorf("store the backlog: %w", err)
		}
	}
	select {
	case <-js.PublishAsyncComplete():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// open ends the cut. nats-server's source is created after its link, because it would otherwise wait for 40 s.
func (s *lineSite) open(ctx context.Context) error {
	s.line.Cut(false)
	if s.peer == peerPetiole {
		return nil
	}
	_, to := s.ends()
	domain := when(s.down, "hub") + when(!s.down, "edge")
	far, _ := jetstream.NewWithDomain(to, domain) // both fail only for bad options
	js, _ := jetstream.New(to)
	err := rig.Retry(ctx, func(ctx context.Context) error {
		_, err := far.Stream(ctx, "BENCH")
		return err
	})
	if err == nil {
		_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: s.copied, Sources: []*jetstream.StreamSource{{Name: "BENCH", Domain: domain}}})
	}
	return err
}

// progress is how far a crossing has come.
type progress struct {
	at        time.Time
	messages  uint64
	neighbour int64 // bytes
}

// follow notes the progress five times a second, from the first message until the last or the end of the time.
func (s *lineSite) follow(ctx context.Context, n *rig.Neighbour) (seen []progress, _ error) {
	_, to := s.ends()
	for opened := time.Now(); ; {
		messages, _, _ := rig.StreamLast(ctx, to, s.copied) // the stream may not exist yet
		p := progress{time.Now(), messages, n.Arrived.Load()}
		if messages > 0 || time.Since(opened) > rig.Patience {
			seen = append(seen, p)
		}
		if len(seen) > 1 && (messages == s.total || p.at.Sub(seen[0].at) >= s.length) {
			return seen, nil
		}
		if err := rig.Pause(ctx, 200*time.Millisecond); err != nil {
			return nil, err
		}
	}
}

// measure returns the rate of sales for the whole crossing, and shares of the line for its second half.
func (s *lineSite) measure(ctx context.Context) (ms []metric, err error) {
	n := &rig.Neighbour{}
	if s.neighbour {
		if n, err = s.line.StartNeighbour(s.down); err != nil {
			return nil, err
		}
		defer n.Close()
	}
	alarms, err := s.startAlarms(ctx)
	if err != nil {
		return nil, err
	}
	seen, err := s.follow(ctx, n)
	delays := alarms.stop()
	if err != nil {
		return nil, err
	}
	first, half, last := seen[0], seen[len(seen)/2-1], seen[len(seen)-1]
	if s.sales {
		return []metric{rate("rate", int(last.messages-first.messages), last.at.Sub(first.at))}, nil
	}
	took := last.at.Sub(half.at)
	ms = append(ms, metric{"payload of the line", "%", "more", s.shape.Share(int64(last.messages-half.messages)*pictureSize, took)})
	if s.neighbour {
		return append(ms, metric{"neighbour's share", "%", "more", s.shape.Share(last.neighbour-half.neighbour, took)}), nil
	}
	if len(delays) > 0 {
		ms = append(ms, millis("alarm, median", delays[len(delays)/2]), millis("alarm, 95 %", delays[len(delays)*95/100]))
	}
	return ms, nil
}

// alarms sends live messages the same way as the backlog, and notes their delays.
type alarms struct {
	cancel context.CancelFunc
	mu     sync.Mutex
	delays []time.Duration
}

func (s *lineSite) startAlarms(ctx context.Context) (*alarms, error) {
	a, began := &alarms{}, time.Now()
	from, to := s.ends()
	_, err := to.Subscribe(alarmSubject, func(m *nats.Msg) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.delays = append(a.delays, time.Since(began)-time.Duration(binary.BigEndian.Uint64(m.Data)))
	})
	if err != nil {
		return nil, err
	}
	ctx, a.cancel = context.WithCancel(ctx)
	go func() {
		for rig.Pause(ctx, alarmPause) == nil {
			_ = from.Publish(alarmSubject, binary.BigEndian.AppendUint64(nil, uint64(time.Since(began)))) // fails only when the run is over
		}
	}()
	return a, nil
}

// stop returns the delays of the alarms that have arrived, in ascending order.
func (a *alarms) stop() []time.Duration {
	a.cancel()
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Sorted(slices.Values(a.delays))
}
