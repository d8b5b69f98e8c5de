//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

// monitor samples a process's resource use.
type monitor struct {
	p    *rig.Process
	stop chan struct{}
	done chan struct{}

	mu   sync.Mutex
	anon int64
	rss  int64
	fds  int
}

func watch(p *rig.Process) *monitor {
	m := &monitor{p: p, stop: make(chan struct{}), done: make(chan struct{})}
	go func() {
		defer close(m.done)
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for {
			m.look()
			select {
			case <-tick.C:
			case <-m.stop:
				return
			case <-p.Done():
				return
			}
		}
	}()
	return m
}

func (m *monitor) look() {
	u, err := m.p.Usage()
	if err != nil {
		return // the process is ending
	}
	fds, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", m.p.PID()))
	if err != nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.anon, m.rss, m.fds = max(m.anon, u.Anon), max(m.rss, u.RSS), max(m.fds, len(fds))
}

// peak holds the highest values of a process's resource use since the last call of monitor.take.
type peak struct {
	anon, rss int64
	fds       int
}

func (m *monitor) take() peak {
	m.look()
	m.mu.Lock()
	defer m.mu.Unlock()
	p := peak{m.anon, m.rss, m.fds}
	m.anon, m.rss, m.fds = 0, 0, 0
	return p
}

func (m *monitor) close() {
	close(m.stop)
	<-m.done
}

// onDisk returns the disk space that the files under dir occupy, in bytes.
func onDisk(dir string) (n int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return skipGone(err)
		}
		info, err := d.Info()
		if err == nil {
			n += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return skipGone(err)
	})
	return n, err
}

// skipGone ignores the error for a file that was removed during the walk.
func skipGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// flood publishes to a stream as fast as the edge acknowledges.
type flood struct {
	url      string
	subjects []string
	min, max int // minimum and maximum size of a message, in bytes
	acked    atomic.Int64
	bytes    atomic.Int64
}

// floodConns is the number of connections. Each has up to floodWindow publishes in flight.
const (
	floodConns  = 4
	floodWindow = 256
)

// run publishes until more returns false, and waits for all responses.
func (f *flood) run(ctx context.Context, more func() bool) error {
	var wg sync.WaitGroup
	errs := make([]error, floodConns)
	for i := range floodConns {
		wg.Go(func() { errs[i] = f.one(ctx, i, more) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (f *flood) one(ctx context.Context, i int, more func() bool) error {
	nc, err := nats.Connect(f.url, nats.NoReconnect(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	r := rand.New(rand.NewPCG(uint64(i), 5))
	noise := make([]byte, 1<<20)
	for j := range noise {
		noise[j] = byte(r.Uint32())
	}
	var refused atomic.Pointer[string]
	slots := make(chan int, floodWindow) // holds the size of each unanswered publish; its capacity limits their number
	inbox := nats.NewInbox()
	if _, err := nc.Subscribe(inbox, func(m *nats.Msg) {
		if bytes.Contains(m.Data, []byte(`"error"`)) {
			s := string(m.Data)
			refused.Store(&s)
		}
		f.acked.Add(1)
		f.bytes.Add(int64(<-slots))
	}); err != nil {
		return err
	}
	lost := nc.StatusChanged(nats.CLOSED)
	for n := 0; more(); n++ {
		size := f.min + r.IntN(f.max-f.min+1)
		select {
		case slots <- size:
		default: // too many publishes are unanswered: flush the client's buffer, or no answer can come
			if err := nc.Flush(); err != nil {
				return fmt.Errorf("publish: %w", err)
			}
			select {
			case slots <- size:
			case <-lost:
				return fmt.Errorf("publish: %w", nats.ErrConnectionClosed)
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if s := refused.Load(); s != nil {
			return fmt.Errorf("publish: the edge answers %s", *s)
		}
		at := r.IntN(len(noise) - size)
		if err := nc.PublishRequest(f.subjects[(n+i)%len(f.subjects)], inbox, noise[at:at+size]); err != nil {
			return fmt.Errorf("publish: %w", err)
		}
	}
	if err := nc.Flush(); err != nil {
		return fmt.Errorf("publish: %w", err)
	}
	for range floodWindow { // acquire every slot of the window, which succeeds only when all publishes have been answered
		select {
		case slots <- 0:
		case <-lost:
			return fmt.Errorf("publish: %w", nats.ErrConnectionClosed)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// count returns a function that returns true n times in total, over all connections.
func count(n int) func() bool {
	var used atomic.Int64
	return func() bool { return used.Add(1) <= int64(n) }
}

// prober publishes one message at a time, with pauses, and records each latency.
type prober struct {
	mu   sync.Mutex
	took []time.Duration
	stop func() error
}

func probe(ctx context.Context, url, subject string) (*prober, error) {
	nc, err := nats.Connect(url, nats.NoReconnect(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	p := &prober{}
	done := make(chan error, 1)
	go func() {
		defer nc.Close()
		data := make([]byte, 256)
		for ctx.Err() == nil {
			begun := time.Now()
			m, err := nc.Request(subject, data, 30*time.Second)
			if err == nil && bytes.Contains(m.Data, []byte(`"error"`)) {
				err = fmt.Errorf("the edge answers %s", m.Data)
			}
			if err != nil {
				done <- fmt.Errorf("publish: %w", err)
				return
			}
			p.mu.Lock()
			p.took = append(p.took, time.Since(begun))
			p.mu.Unlock()
			select {
			case <-ctx.Done():
			case <-time.After(5 * time.Millisecond):
			}
		}
		done <- nil
	}()
	p.stop = func() error {
		cancel()
		return <-done
	}
	return p, nil
}

// take returns the latencies since the last call, sorted.
func (p *prober) take() []time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	took := p.took
	p.took = nil
	slices.Sort(took)
	return took
}

// quantile returns the q-quantile of sorted durations.
func quantile(d []time.Duration, q float64) time.Duration {
	if len(d) == 0 {
		return 0
	}
	return d[min(len(d)-1, int(q*float64(len(d))))]
}
