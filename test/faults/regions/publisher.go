//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

const (
	publishEvery = 10 * time.Millisecond
	lastAnswer   = 15 * time.Second // how long a publisher that has stopped waits for its acknowledgements
)

// publisher sends sales at a steady rate, and repeats none. It does not wait for acknowledgements, so a
// lost one does not pass for a pause.
type publisher struct {
	name    string
	nc      *nats.Conn
	cancel  context.CancelFunc
	sending sync.WaitGroup

	mu    sync.Mutex
	tally tally
}

type tally struct {
	sent, stored, refused int
	refusal               string // the first
	last                  time.Time
	pause                 time.Duration // the longest time between two acknowledgements
}

// sale returns a payload, which is a string in JSON.
func (p *publisher) sale(n int) string { return fmt.Sprintf(`"%s %d"`, p.name, n) }

func startPublisher(ctx context.Context, name, url, subject string) (*publisher, error) {
	nc, err := nats.Connect(url, nats.Timeout(rig.StartTimeout), nats.NoReconnect())
	if err != nil {
		return nil, err
	}
	p, inbox := &publisher{name: name, nc: nc}, nats.NewInbox()
	if _, err := nc.Subscribe(inbox, p.onAnswer); err != nil {
		nc.Close()
		return nil, err
	}
	ctx, p.cancel = context.WithCancel(ctx)
	p.sending.Go(func() {
		for n := 0; rig.Pause(ctx, publishEvery) == nil; n++ {
			_ = nc.PublishRequest(subject, inbox, []byte(p.sale(n))) // it then gets no answer
			p.mu.Lock()
			p.tally.sent++
			p.mu.Unlock()
		}
	})
	return p, nil
}

func (p *publisher) onAnswer(m *nats.Msg) {
	p.mu.Lock()
	defer p.mu.Unlock()
	t, now := &p.tally, time.Now()
	if len(m.Data) == 0 || bytes.Contains(m.Data, []byte(`"error"`)) {
		t.refused, t.refusal = t.refused+1, cmp.Or(t.refusal, fmt.Sprint(now.Format(time.StampMilli), " ", m.Header.Get("Status"), string(m.Data)))
		return
	}
	t.stored, t.pause, t.last = t.stored+1, max(t.pause, now.Sub(cmp.Or(t.last, now))), now
}

func (p *publisher) count() tally {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.tally
}

// publishers run together.
type publishers []*publisher

// advance waits until each has stored 100 further sales.
func (all publishers) advance(ctx context.Context) error {
	goals := map[*publisher]int{}
	for _, p := range all {
		goals[p] = p.count().stored + 100
	}
	return rig.Retry(ctx, func(context.Context) error {
		for p, goal := range goals {
			if t := p.count(); t.stored < goal {
				return fmt.Errorf("%s is stuck: %+v", p.name, t)
			}
		}
		return nil
	})
}

// stop ends the publishers. It returns their longest pause, and an error if a publish has failed.
func (all publishers) stop(ctx context.Context) (pause time.Duration, failed error) {
	for _, p := range all {
		p.cancel()
		p.sending.Wait()
	}
	ctx, cancel := context.WithTimeout(ctx, lastAnswer)
	defer cancel()
	for _, p := range all {
		t := p.count()
		for t.stored+t.refused < t.sent && rig.Pause(ctx, publishEvery) == nil {
			t = p.count()
		}
		p.nc.Close()
		if pause = max(pause, t.pause); t.stored != t.sent || t.refused > 0 {
			failed = errors.Join(failed, fmt.Errorf("%s: of %d publishes, %d are acknowledged and %d refused %s", p.name, t.sent, t.stored, t.refused, t.refusal))
		}
	}
	return pause.Round(time.Millisecond), failed
}

// startClients starts a publisher in each region, once the stream is known there.
func startClients(ctx context.Context, regions ...*rig.Region) (all publishers, _ error) {
	for _, r := range regions {
		url := r.Nodes[0].URL()
		err := rig.Retry(ctx, func(ctx context.Context) error {
			_, _, err := rig.StreamLastAt(ctx, url, stream)
			return err
		})
		if err != nil {
			return nil, err
		}
		p, err := startPublisher(ctx, r.Name, url, "web.sale")
		if err != nil {
			return nil, err
		}
		all = append(all, p)
	}
	return all, nil
}
