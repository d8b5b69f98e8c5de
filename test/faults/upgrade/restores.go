//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/transfertest"
	"petiole/test/faults/rig"
)

// A stream of the edge has a source at the hub.
const (
	sourced  = "ORDERS" // at the hub
	sourcing = "TASKS"  // at the edge
)

// restoreRound names the programs around one restore. Each of them publishes.
type restoreRound struct {
	name string
	peer rig.Programs // runs at the other end
	// The last of before saves the store, and the first of restored puts it back. What the programs
	// in lost publish is delivered, and then undone. The peer is away until all of restored have run.
	before, lost, restored []rig.Programs
	snapshot               bool // only the stream is saved
}

func restoreRounds(s setup) []restoreRound {
	type turns = []rig.Programs
	old, now := s.old, s.now
	return []restoreRound{
		{"old, beside a new peer", now, turns{old}, turns{old}, turns{old}, false},
		{"new, beside an old peer", old, turns{now}, turns{now}, turns{now}, false},
		{"from a backup before the upgrade", now, turns{old}, turns{old, now}, turns{now}, false},
		{"from a snapshot before the upgrade", now, turns{old}, turns{old, now}, turns{now}, true},
	}
}

// runRestores restores each end in each round. The restored stream passes its reader's position before
// the two meet again. The reader must still get each message once.
func runRestores(ctx context.Context, s setup) (all error) {
	for i, round := range restoreRounds(s) {
		for _, name := range []string{"edge", "hub"} {
			what := fmt.Sprintf("the %s is restored: %s", name, round.name)
			site := &rig.Site{Dir: filepath.Join(s.dir, fmt.Sprint(name, i)), Exports: []rig.Export{{Stream: exported, To: arrived}}}
			site.Read = []string{sourced}
			if err := errors.Join(os.MkdirAll(site.Dir, 0o755), site.Prepare()); err != nil {
				return err
			}
			r := newRestoring(site, name)
			err := r.run(ctx, round)
			site.Close()
			if err != nil {
				all = errors.Join(all, withLogs(fmt.Errorf("%s: %w", what, err), site))
				continue
			}
			fmt.Println("upgrade:", what)
			all = errors.Join(all, os.RemoveAll(site.Dir))
		}
	}
	return all
}

// end is the edge or the hub, with the stream that the other one reads.
type end struct {
	url, store, stream string
	published          int // the payloads count from 1

	use     func(rig.Programs) // chooses the program for start and command
	start   func() error
	stop    func() error
	command func(context.Context, ...string) (string, error)
}

// restoring holds the state of one round.
type restoring struct {
	site         *rig.Site
	edge, hub    *end
	target, peer *end // target is restored
}

func newRestoring(s *rig.Site, target string) *restoring {
	edge := &end{
		url: s.EdgeURL(), store: s.EdgeStore, stream: exported, start: s.StartEdge, command: s.EdgeCommand,
		use:  func(p rig.Programs) { s.Programs.Edge = p.Edge },
		stop: func() error { return s.Edge.Stop(rig.StopTimeout) },
	}
	hub := &end{
		url: s.HubURL(), store: s.HubStore, stream: sourced, start: s.StartHub, command: s.HubCommand,
		use:  func(p rig.Programs) { s.Programs.Hub = p.Hub },
		stop: func() error { return s.Hub.Stop(rig.StopTimeout) },
	}
	if target == "hub" {
		return &restoring{s, edge, hub, hub, edge}
	}
	return &restoring{s, edge, hub, edge, hub}
}

func (r *restoring) run(ctx context.Context, round restoreRound) error {
	r.peer.use(round.peer)
	r.target.use(round.before[0])
	if err := r.open(); err != nil {
		return err
	}
	if err := r.trade(ctx, round.before); err != nil {
		return fmt.Errorf("before the backup: %w", err)
	}
	save := r.target.backUp
	if round.snapshot {
		save = r.target.takeSnapshot
	}
	putBack, err := save(ctx)
	if err != nil {
		return err
	}
	if err := r.trade(ctx, round.lost); err != nil {
		return fmt.Errorf("after the backup: %w", err)
	}
	if err := errors.Join(r.peer.stop(), r.target.switchTo(round.restored[0]), putBack()); err != nil {
		return err
	}
	for _, p := range round.restored {
		if err := errors.Join(r.target.switchTo(p), r.target.publish(25)); err != nil {
			return err
		}
	}
	if err := r.peer.start(); err != nil {
		return err
	}
	return r.deliver(ctx)
}

// open starts both ends, and creates their streams.
func (r *restoring) open() error {
	err := errors.Join(r.hub.start(), r.hub.create(sourced), r.edge.start(), r.edge.create(exported))
	if err != nil {
		return err
	}
	return r.edge.create(sourcing, &nats.StreamSource{Name: sourced, External: &nats.ExternalStream{APIPrefix: "$JS.hub.API"}})
}

// trade runs each of the programs at the target, and delivers messages with it.
func (r *restoring) trade(ctx context.Context, programs []rig.Programs) error {
	for _, p := range programs {
		if err := r.target.switchTo(p); err != nil {
			return err
		}
		if err := r.deliver(ctx); err != nil {
			return err
		}
	}
	return nil
}

// deliver publishes at both ends, checks the readers, and waits until the export has no backlog.
func (r *restoring) deliver(ctx context.Context) error {
	if err := errors.Join(r.edge.publish(10), r.hub.publish(10)); err != nil {
		return err
	}
	err := errors.Join(r.hub.awaitEachOnce(ctx, arrived, r.edge.published), r.edge.awaitEachOnce(ctx, sourcing, r.hub.published))
	if err != nil {
		return err
	}
	return rig.Retry(ctx, func(ctx context.Context) error {
		var st struct {
			Hub struct {
				Exports []struct{ Through, Last uint64 }
			}
		}
		out, err := r.edge.command(ctx, "status", "--json")
		err = errors.Join(err, json.Unmarshal([]byte(out), &st))
		if x := st.Hub.Exports; err == nil && (len(x) != 1 || x[0].Through != x[0].Last) {
			err = fmt.Errorf("the export has a backlog: %+v", x)
		}
		return err
	})
}

func (e *end) switchTo(p rig.Programs) error {
	e.use(p)
	return errors.Join(e.stop(), e.start())
}

func (e *end) create(stream string, sources ...*nats.StreamSource) error {
	return withJetStream(e.url, func(js nats.JetStreamContext) error {
		_, err := js.AddStream(&nats.StreamConfig{Name: stream, Sources: sources})
		return err
	})
}

func (e *end) publish(count int) error {
	return withJetStream(e.url, func(js nats.JetStreamContext) (err error) {
		for ; count > 0 && err == nil; count-- {
			e.published++
			_, err = js.Publish(e.stream, []byte(strconv.Itoa(e.published)))
		}
		return err
	})
}

// awaitEachOnce waits for the payload last. The stream must then have those from 1 to last, in order.
func (e *end) awaitEachOnce(ctx context.Context, stream string, last int) error {
	var got, want []string
	for n := range last {
		want = append(want, strconv.Itoa(n+1))
	}
	err := withJetStream(e.url, func(js nats.JetStreamContext) error {
		return rig.Retry(ctx, func(context.Context) error {
			for !slices.Contains(got, want[last-1]) {
				m, err := js.GetMsg(stream, uint64(len(got)+1))
				if err != nil {
					return err
				}
				got = append(got, string(m.Data))
			}
			return nil
		})
	})
	if !slices.Equal(got, want) {
		return errors.Join(fmt.Errorf("%s has %v, want 1 to %d", stream, got, last), err)
	}
	return err
}

// backUp stops the program for `storage backup`.
func (e *end) backUp(ctx context.Context) (putBack func() error, _ error) {
	storage := func(verb string) error {
		_, err := e.command(ctx, "storage", verb, e.store+".backup")
		return err
	}
	putBack = func() error { return errors.Join(e.stop(), os.RemoveAll(e.store), storage("restore"), e.start()) }
	return putBack, errors.Join(e.stop(), storage("backup"), e.start())
}

// takeSnapshot saves the stream as `nats backup` does.
func (e *end) takeSnapshot(context.Context) (putBack func() error, _ error) {
	var b *transfertest.Backup
	putBack = func() error {
		deleted := withJetStream(e.url, func(js nats.JetStreamContext) error { return js.DeleteStream(e.stream) })
		return errors.Join(deleted, withClient(e.url, func(nc *nats.Conn) error {
			_, err := b.Restore(nc)
			return err
		}))
	}
	return putBack, withClient(e.url, func(nc *nats.Conn) (err error) {
		b, err = transfertest.Take(nc, e.stream, nil)
		return err
	})
}

func withJetStream(url string, fn func(nats.JetStreamContext) error) error {
	return withClient(url, func(nc *nats.Conn) error {
		js, err := nc.JetStream(nats.MaxWait(rig.Patience))
		if err != nil {
			return err
		}
		return fn(js)
	})
}
