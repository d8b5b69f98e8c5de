//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

const (
	month   = 20_000_000 // the budget, in bytes
	crashes = 10
	urgent  = "URGENT" // a stream that is exported with high priority
)

// monthly compares the bytes on the wire with the monthly budget. A backlog that exceeds the budget
// drains upwards or downwards, and the edge is killed ten times meanwhile.
func (o *options) monthly(ctx context.Context) error {
	line := rig.Shape{Rate: 2_000_000, RTT: 40 * time.Millisecond, Queue: 500 * time.Millisecond}
	return each([]string{"quic", "tcp"}, func(carrier string) error {
		return each([]string{"export", "import"}, func(backlog string) error {
			return o.withSite("monthly-"+carrier+"-"+backlog, line, func(s *site) error {
				m := &metered{s, backlog + " over " + carrier, fmt.Sprintf("carrier: %s, monthly: %d", carrier, month)}
				if err := m.prepare(ctx, backlog == "import"); err != nil {
					return err
				}
				if err := m.drain(ctx); err != nil {
					return err
				}
				if err := m.useUp(ctx); err != nil {
					return err
				}
				return m.checkUsedUp(ctx)
			})
		})
	})
}

// metered is a site whose edge has a monthly budget.
type metered struct {
	*site
	name string
	link string // the keys of the edge's `link` block
}

// prepare starts the edge, and stores a backlog at the edge or at the hub.
func (m *metered) prepare(ctx context.Context, down bool) error {
	m.Exports = append(m.Exports, rig.Export{Stream: urgent, To: urgent, Priority: "high"})
	if down {
		m.more = "imports: [" + imported + "]\n"
		if err := fill(ctx, m.hub, imported, "down"); err != nil {
			return err
		}
	}
	if err := m.startEdge(ctx, m.link); err != nil {
		return err
	}
	err := m.line.Edge.Do(func() error { return m.CreateStream(ctx, urgent, "urgent") })
	if err != nil || down {
		return err
	}
	return fill(ctx, m.edge, stream, "rows")
}

// fill stores more in a stream than the budget permits. The messages do not compress.
func fill(ctx context.Context, nc *nats.Conn, name, subject string) error {
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	if _, err := js.CreateOrUpdateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: []string{subject}}); err != nil {
		return err
	}
	const size = 2000
	for range month / size * 5 / 4 {
		if _, err := js.PublishAsync(subject, noise(size), jetstream.WithStallWait(rig.Patience)); err != nil {
			return err
		}
	}
	select { // a refused publish shows later, as a budget that is never used up
	case <-js.PublishAsyncComplete():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func noise(size int) []byte {
	data := make([]byte, size)
	rand.Read(data)
	return data
}

// percent returns the share of the budget that the line has carried.
func (m *metered) percent() (float64, error) {
	up, down, err := m.line.Bytes()
	return 100 * float64(up+down) / month, err
}

// crash kills the edge and starts it again.
func (m *metered) crash(ctx context.Context) error {
	m.Edge.Kill()
	return m.startEdge(ctx, m.link)
}

// drain kills the edge at even steps of the budget, and then waits until the backlog is paused.
func (m *metered) drain(ctx context.Context) error {
	for i := 1; i <= crashes; i++ {
		want := float64(80 * i / crashes)
		err := rig.Retry(ctx, func(context.Context) error {
			used, err := m.percent()
			if err == nil && used < want {
				err = fmt.Errorf("the line has carried %.1f %% of the budget, want %.0f %% before crash %d", used, want, i)
			}
			return err
		})
		if err != nil {
			return err
		}
		if err := m.crash(ctx); err != nil {
			return err
		}
	}
	if err := m.awaitStatus(ctx, "without high priority wait"); err != nil {
		return err
	}
	return m.compare(ctx, "the backlog stops", 90)
}

// useUp publishes live messages of normal priority until the edge drops them.
func (m *metered) useUp(ctx context.Context) error {
	if err := rig.AwaitResponder(ctx, m.edge, "ask"); err != nil {
		return fmt.Errorf("a live message within the budget: %w", err)
	}
	flood, stop := context.WithCancel(ctx)
	done := make(chan error)
	go func() {
		var err error
		for err == nil && rig.Pause(flood, 25*time.Millisecond) == nil { // two thirds of the line
			err = m.edge.Publish("ask", noise(4000))
		}
		done <- err
	}()
	err := m.awaitStatus(ctx, "only traffic of high priority crosses")
	if err == nil {
		err = m.compare(ctx, "live messages stop", 100)
	}
	stop()
	return errors.Join(err, <-done)
}

// checkUsedUp checks that only high priority crosses, also after another crash.
func (m *metered) checkUsedUp(ctx context.Context) error {
	if err := m.crash(ctx); err != nil {
		return err
	}
	if err := rig.AwaitResponder(ctx, m.edge, "alarm"); err != nil {
		return fmt.Errorf("a live message of high priority: %w", err)
	}
	if _, err := m.edge.Request("urgent", nil, rig.Patience); err != nil {
		return err
	}
	err := rig.Retry(ctx, func(ctx context.Context) error {
		n, _, err := rig.StreamLast(ctx, m.hub, urgent)
		if err == nil && n == 0 {
			err = errors.New("the export of high priority has not reached the hub")
		}
		return err
	})
	if err != nil {
		return err
	}
	if _, err := m.edge.Request("ask", nil, time.Second); err == nil {
		return errors.New("a live message of normal priority has crossed beyond the budget")
	}
	return m.compare(ctx, "after another crash", 100)
}

// compare checks that the line has carried the wanted share of the budget, within 5 % of that share.
// It first gives traffic that has not stopped the time to show.
func (m *metered) compare(ctx context.Context, what string, want float64) error {
	if err := rig.Pause(ctx, 5*time.Second); err != nil {
		return err
	}
	used, err := m.percent()
	fmt.Printf("badlines: monthly, %s: %s: %.1f %% of the budget on the wire (want %.0f %%)\n", m.name, what, used, want)
	if err == nil && math.Abs(used-want) > want/20 {
		err = fmt.Errorf("%s: the wire has carried %.1f %% of the budget, want %.0f %%", what, used, want)
	}
	return err
}
