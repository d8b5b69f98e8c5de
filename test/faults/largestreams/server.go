//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sys/unix"

	"petiole/test/faults/rig"
)

// server is a single node with the stream of sales, and a client of it.
type server struct {
	*rig.Node
	cluster *rig.Cluster
	js      jetstream.JetStream
	sales   jetstream.Stream
}

// withServer runs a program with a store in dir, until fn returns.
func (b *bench) withServer(ctx context.Context, program, dir string, fn func(*server) error) error {
	c, err := rig.NewCluster(b.dir, program)
	if err != nil {
		return err
	}
	defer c.Close()
	c.Nodes, c.SyncAlways = c.Nodes[:1], true
	s := &server{Node: c.Nodes[0], cluster: c}
	s.Store = filepath.Join(dir, "store")
	if err := s.start(); err != nil {
		return err
	}
	if s.sales, err = s.js.CreateStream(ctx, jetstream.StreamConfig{Name: salesStream, Subjects: []string{salesSubjects}}); err != nil {
		return err
	}
	return fn(s)
}

func (s *server) start() (err error) {
	if err = s.cluster.Start(s.Node); err == nil {
		s.js, err = s.connect()
	}
	return err
}

// connect returns a client that ends with the process.
func (s *server) connect() (jetstream.JetStream, error) {
	nc, err := nats.Connect(s.URL(), nats.NoReconnect(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return nil, err
	}
	return jetstream.New(nc)
}

// stopCold stops the server, and drops the sales from the page cache.
func (s *server) stopCold() error {
	if err := s.Stop(rig.StopTimeout); err != nil {
		return err
	}
	path, _ := s.LargestFile()
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
}

// restartCold restarts the server with none of the sales in the page cache.
func (s *server) restartCold(ctx context.Context) (err error) {
	if err := errors.Join(s.stopCold(), s.start()); err != nil {
		return err
	}
	if s.sales, err = s.js.Stream(ctx, salesStream); err != nil {
		return err
	}
	return awaitIdle(ctx, s.Process)
}

// edit changes the configuration of the sales.
func (s *server) edit(ctx context.Context, change func(*jetstream.StreamConfig)) error {
	cfg := s.sales.CachedInfo().Config
	change(&cfg)
	_, err := s.js.UpdateStream(ctx, cfg)
	return err
}

// waits describes the publishes that were made beside some work.
type waits struct {
	longest time.Duration
	most    cost    // the most that the server did during one publish
	sent    float64 // MB
}

func (w waits) String() string {
	return fmt.Sprintf("at most %v, in which the server %v", w.longest.Round(time.Millisecond), w.most)
}

// beside publishes to each of the subjects in turn, until work returns.
func (s *server) beside(ctx context.Context, subjects []string, size int, work func() error) (w waits, _ error) {
	js, err := s.connect()
	if err != nil {
		return w, err
	}
	defer js.Conn().Close()
	done, data := make(chan error, 1), make([]byte, size)
	go func() { done <- work() }()
	for i := 0; ; i++ {
		began := time.Now()
		c, err := costOf(s.Process, func() error {
			_, err := js.Publish(ctx, subjects[i%len(subjects)], data)
			return err
		})
		if err != nil {
			return w, fmt.Errorf("publish: %w", err)
		}
		w.longest, w.sent = max(w.longest, time.Since(began)), w.sent+float64(size)/megabyte
		w.most = cost{max(w.most.read, c.read), max(w.most.written, c.written), max(w.most.cpu, c.cpu)}
		select {
		case err := <-done:
			return w, err
		case <-time.After(5 * time.Millisecond):
		}
	}
}
