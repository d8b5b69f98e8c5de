//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/storage"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/link"
	"petiole/sync/transfer"
	"petiole/test/faults/rig"
)

// empty is a fake stream without messages. It also implements export.Sources, with itself as the
// only stream.
type empty struct {
	uid  [16]byte
	runs []export.Run
}

func (e *empty) UID() [16]byte                                  { return e.uid }
func (e *empty) DurableState() storage.State                    { return storage.State{First: 1} }
func (e *empty) Range(uint64, func(storage.Message) bool) error { return nil }
func (e *empty) Watch(func()) func()                            { return func() {} }
func (e *empty) Runs() []export.Run                             { return e.runs }
func (e *empty) Opened() uint64                                 { return 0 }
func (e *empty) Stream(string, string) (export.Source, bool)    { return e, true }
func (e *empty) WatchStreams(func()) func()                     { return func() {} }

func (e *empty) NoteRuns(list ...export.Run) error {
	e.runs = append(e.runs, list...)
	return nil
}

// filled is a fake stream that has as many messages as last says.
type filled struct {
	empty
	last *atomic.Uint64
}

func (f *filled) Stream(string, string) (export.Source, bool) { return f, true }

func (f *filled) DurableState() storage.State {
	n := f.last.Load()
	return storage.State{First: 1, Last: n, Msgs: n, Bytes: 100 * n}
}

func (f *filled) Range(from uint64, fn func(storage.Message) bool) error {
	m := storage.Message{Seq: from, Time: time.Now().UnixNano(), Subject: subject, Data: make([]byte, 100)}
	for last := f.last.Load(); m.Seq <= last && fn(m); {
		m.Seq++
	}
	return nil
}

// states is an in-memory state store.
type states struct{ m sync.Map }

func (s *states) Get(key string) ([]byte, error) {
	v, _ := s.m.Load(key)
	b, _ := v.([]byte)
	return b, nil
}

func (s *states) Put(key string, v []byte) error {
	s.m.Store(key, v)
	return nil
}

// crowd is a set of idle edges that run inside this process.
type crowd struct {
	site  *rig.Site
	edges []*link.Edge
	// overlap is how many edges may still be connecting when the method grow starts the next one.
	overlap int
	// held returns the streams with the backlog of edge i, which the hub refuses to take. It may
	// be nil.
	held func(i int) export.Sources
	// messages is how many messages each edge has otherwise. Change it only while the hub is down.
	messages atomic.Uint64
}

func (c *crowd) close() {
	var wg sync.WaitGroup
	for _, e := range c.edges {
		wg.Go(func() { e.Close() })
	}
	wg.Wait()
}

// grow starts and connects edges until there are n, and returns when all their exports run.
func (c *crowd) grow(ctx context.Context, n int) error {
	for i := len(c.edges); i < n; i++ {
		device, err := nkeys.CreateUser(nkeys.AlgEd25519)
		if err != nil {
			return err
		}
		var sources export.Sources = &filled{empty{uid: [16]byte{byte(i), byte(i >> 8), 1}}, &c.messages}
		login := auth.Login{User: rig.EdgeUser, Password: rig.EdgePassword}
		if c.held != nil {
			sources, login = c.held(i), auth.Login{User: rig.LimitedUser, Password: rig.LimitedPassword}
		}
		e, err := link.NewEdge(link.EdgeOptions{
			Config: link.EdgeConfig{
				URLs: []string{"quic://" + c.site.LinkAddr}, Name: fmt.Sprint("edge", i),
				Auth:    login,
				TLS:     auth.ClientTLS{Pinned: c.site.Pin},
				Exports: []transfer.Export{{Stream: stream, To: hubStream}},
			},
			Device: device, Sources: sources, States: &states{},
		})
		if err != nil {
			return err
		}
		e.Start()
		c.edges = append(c.edges, e)
		if i >= c.overlap {
			if err := c.linked(ctx, i-c.overlap); err != nil {
				return err
			}
		}
	}
	for i := max(n-c.overlap, 0); i < n; i++ {
		if err := c.linked(ctx, i); err != nil {
			return err
		}
	}
	return nil
}

// linked waits until the export of edge i is running. If the hub is meant to refuse the export, it
// waits only until the edge is connected.
func (c *crowd) linked(ctx context.Context, i int) error {
	e := c.edges[i]
	for st := e.Status(); !st.Exports[0].Active && (c.held == nil || !st.Connected); st = e.Status() {
		if err := wait(ctx, time.After(time.Millisecond)); err != nil {
			return fmt.Errorf("edge %d: %w: %s", i, err, st.LastError)
		}
	}
	return nil
}

// hubCores returns how many cores the hub keeps busy over a period.
func (c *crowd) hubCores(ctx context.Context, period time.Duration) (float64, error) {
	before, err := c.site.Hub.Usage()
	if err != nil {
		return 0, err
	}
	since := time.Now()
	if err := wait(ctx, time.After(period)); err != nil {
		return 0, err
	}
	after, err := c.site.Hub.Usage()
	return float64(after.CPU-before.CPU) / float64(time.Since(since)), err
}

// idleEdgeKB is the limit on the hub's resident memory for each idle edge, in KB.
const idleEdgeKB = 150

// memory measures the hub's memory per idle edge. It excludes the first edges, which cause one-time
// allocations. It needs many edges, because the amount of uncollected garbage varies by megabytes.
func (o options) memory(ctx context.Context, s *rig.Site) error {
	if err := errors.Join(s.Prepare(), s.StartHub()); err != nil {
		return err
	}
	c := &crowd{site: s}
	defer c.close()
	n := max(o.edges, 800)
	if err := c.grow(ctx, n/4); err != nil {
		return err
	}
	before, err := s.Hub.Usage()
	if err != nil {
		return err
	}
	// A result above the limit may be garbage. More edges then show whether it is: they reduce the
	// garbage's share, and all of them count.
	var each float64
	for added := n; added <= 3*n; added += n {
		if err := c.grow(ctx, n/4+added); err != nil {
			return err
		}
		after, err := s.Hub.Usage()
		if err != nil {
			return err
		}
		if each = float64(after.RSS-before.RSS) / float64(added) / 1000; each <= idleEdgeKB {
			break
		}
	}
	return limit("idle edge with one export, in the hub's memory", each, idleEdgeKB, "KB")
}
