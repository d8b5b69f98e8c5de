package demo

import (
	"cmp"
	"context"
	"fmt"
	"time"
)

// poll is the interval at which the demonstration asks a running program for its progress.
const poll = 5 * time.Millisecond

// retry calls try until it succeeds. When ctx ends it returns the last failure. The pauses grow
// with the wait, so that polling does not slow a busy machine further.
func retry(ctx context.Context, try func() error) error {
	began := time.Now()
	for last := error(nil); ; {
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w (%w)", cmp.Or(last, err), ctx.Err()) // report the previous attempt's error, because the final attempt may have failed only because ctx ended
		case <-time.After(poll + min(time.Since(began)/50, time.Second)):
			last = err
		}
	}
}

// progress holds the message counts of the edges' exports, summed over all of them.
type progress struct {
	through uint64 // messages that the hub has acknowledged
	behind  uint64 // messages that wait for the hub
	trouble string // the last error of an export or a link
}

func (d *demo) progress(ctx context.Context, edges ...string) (p progress, _ error) {
	for _, name := range edges {
		st, err := d.status(ctx, name)
		if err != nil {
			return p, err
		}
		if st.Hub == nil {
			return p, fmt.Errorf("%s has no hub configured", name)
		}
		for _, e := range st.Hub.Exports {
			p.behind += e.LagMsgs
			p.through += e.Through
			p.trouble = cmp.Or(e.LastError, st.Hub.LastError, p.trouble)
		}
	}
	return p, nil
}

// waitThrough waits until the hub has acknowledged at least n messages of the edges.
func (d *demo) waitThrough(ctx context.Context, n uint64, edges ...string) (p progress, err error) {
	err = retry(ctx, func() (err error) {
		if p, err = d.progress(ctx, edges...); err == nil && p.through < n {
			err = fmt.Errorf("the hub has acknowledged %d of %d messages: %s", p.through, n, p.trouble)
		}
		return err
	})
	return p, err
}

// replayed holds the measurements of how the edges sent their backlog to the hub.
type replayed struct {
	first time.Duration // time from the hub's return to the first backlog message that it received
	took  time.Duration // time from the first backlog message to the last
	msgs  uint64
}

// drain shows the backlog shrinking until everything is published and the hub
// has all of it.
func (d *demo) drain(ctx context.Context, back time.Time, through uint64, published <-chan error, edges ...string) (replayed, error) {
	var r replayed
	var first time.Time
	g := newGauge(d.Out, d.Bar)
	defer g.end()
	for {
		p, err := d.progress(ctx, edges...)
		if err != nil {
			return r, err
		}
		now := time.Now()
		behind, have := p.behind, p.through
		if first.IsZero() && have > through {
			first = now
			r.first = now.Sub(back)
		}
		rate := 0.0
		if !first.IsZero() && now.After(first) {
			rate = float64(have-through) / now.Sub(first).Seconds()
		}
		g.draw(now, behind, have-through, rate)
		if published == nil && behind == 0 && !first.IsZero() {
			// The duration is at least one polling interval, because the first poll that sees
			// progress may already see the whole backlog replayed.
			r.took, r.msgs = max(now.Sub(first), poll), have-through
			return r, nil
		}
		select {
		case err := <-published:
			if err != nil {
				return r, err
			}
			published = nil
		case <-ctx.Done():
			return r, fmt.Errorf("%d messages did not reach the hub: %s", behind, p.trouble)
		case <-time.After(poll):
		}
	}
}
