// Package demo shows the product in one command. It runs edges and hubs as separate processes on
// this machine, and kills one while messages flow. At the end it reads the streams from each
// process, as a NATS client would. [Outage] is `edge demo`, and [Failover] is `hub demo`.
package demo

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/config"
	"petiole/node/ops/admin"
)

// patience is the longest time that the demonstration waits for any one event.
const patience = time.Minute

// Options configure a demonstration.
type Options struct {
	// Edge and Hub are the paths of the programs. If one path is empty, that program is looked for
	// in the directory of the other, and otherwise built from source.
	Edge, Hub string
	Keep      bool      // leave the processes running at the end, until ctx ends
	Out       io.Writer // receives the demonstration's output
	Bar       bool      // Out is a terminal, so draw a progress bar
}

// path returns a pointer to the field that holds the path of program p.
func (o *Options) path(p config.Program) *string {
	if p == config.Hub {
		return &o.Hub
	}
	return &o.Edge
}

// scenario is one demonstration.
type scenario interface {
	show(ctx context.Context) error
	// lookAround prints commands that the user can try next.
	lookAround()
}

// demo owns the files, processes and connections of a demonstration.
type demo struct {
	Options
	dir      string // directory with each process's store, configuration and log, which are named after the process
	password string
	started  []*process
	conns    []*nats.Conn
}

// run runs a scenario and cleans up. The time limit excludes building a program.
func run(ctx context.Context, o Options, limit time.Duration, plot func(*demo) scenario) (err error) {
	dir, err := os.MkdirTemp("", "petiole-demo-")
	if err != nil {
		return err
	}
	d := &demo{Options: o, dir: dir, password: rand.Text()}
	defer func() {
		if err = cmp.Or(err, d.stop()); err != nil && !errors.Is(err, context.Canceled) {
			err = fmt.Errorf("%w (logs are in %s)", err, dir)
			return
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}()
	for _, p := range []config.Program{config.Edge, config.Hub} {
		if path := d.path(p); *path == "" {
			if *path, err = d.find(ctx, p, cmp.Or(o.Edge, o.Hub)); err != nil {
				return err
			}
		}
	}
	limited, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("not finished within %s", limit))
	defer cancel()
	s := plot(d)
	if err := s.show(limited); err != nil {
		if cause := context.Cause(limited); cause != nil && ctx.Err() == nil {
			err = fmt.Errorf("%w: %w", cause, err)
		}
		return err
	}
	s.lookAround()
	if d.Keep {
		fmt.Fprintln(d.Out, "\nThey keep running until Ctrl-C.")
		<-ctx.Done()
	}
	return nil
}

// stop closes all connections and stops all processes, in reverse order of their start.
func (d *demo) stop() (err error) {
	for _, nc := range d.conns {
		nc.Close()
	}
	for _, p := range slices.Backward(d.started) {
		err = errors.Join(err, p.stop())
	}
	return err
}

// say prints one step of the demonstration as a bullet point.
func (d *demo) say(format string, args ...any) { fmt.Fprintf(d.Out, "• "+format+"\n", args...) }

// store returns the store directory of a process.
func (d *demo) store(name string) string { return filepath.Join(d.dir, name) }

// status returns the status of the named process.
func (d *demo) status(ctx context.Context, name string) (admin.Status, error) {
	return admin.Socket{Path: filepath.Join(d.store(name), admin.SocketName)}.Ask(ctx)
}

// connect returns a client connected to the named process. The connection closes when that process
// or the demonstration ends.
func (d *demo) connect(ctx context.Context, name string) (*nats.Conn, error) {
	st, err := d.status(ctx, name)
	if err != nil {
		return nil, err
	}
	nc, err := nats.Connect(st.ClientURL, nats.Name("petiole demo"), nats.Timeout(patience), nats.NoReconnect())
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", name, err)
	}
	d.conns = append(d.conns, nc)
	return nc, nil
}
