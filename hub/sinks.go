package hub

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"petiole/hub/sinks/files"
	"petiole/hub/sinks/postgres"
	"petiole/hub/sinks/sink"
	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/secret"
	"petiole/node"
)

// sinks runs the sinks of a node's configuration. The node's lock orders its changes.
type sinks struct {
	node    *node.Node
	entries atomic.Pointer[[]sinkEntry] // in the order of the configuration; nil unless the node runs

	streamCounts sink.StreamCounts
}

type sinkEntry struct {
	config config.Sink
	sink   *sink.Sink
	err    error // why sink is nil: a file that the URL names has changed since checkSinks
}

func (s *sinks) list() []sinkEntry {
	if entries := s.entries.Load(); entries != nil {
		return *entries
	}
	return nil
}

// apply makes the running sinks those of the configuration. An unchanged sink keeps running.
func (s *sinks) apply() {
	want := s.node.Config().Sinks
	kept := s.stopExcept(want)
	var next []sinkEntry
	for _, c := range want {
		e := sinkEntry{config: c, sink: kept[c]}
		if e.sink != nil {
			e.sink.Reloaded()
		} else {
			e.sink, e.err = s.start(&c)
		}
		next = append(next, e)
	}
	s.entries.Store(&next)
}

// reloaded is [node.Hooks.Reloaded], which also runs if a stopping node refuses a reload.
func (s *sinks) reloaded() {
	if s.entries.Load() == nil {
		return
	}
	var before []config.Sink
	for _, e := range s.list() {
		before = append(before, e.config)
	}
	s.apply()
	if e, ok := s.node.Edges().(edgeServer); ok {
		e.impact.NoteEndedSinks(before)
	}
}

func (s *sinks) stop() {
	s.stopExcept(nil)
	s.entries.Store(nil)
}

// stopExcept stops the sinks that are not wanted, and returns the others.
func (s *sinks) stopExcept(want []config.Sink) map[config.Sink]*sink.Sink {
	kept := map[config.Sink]*sink.Sink{}
	var stopping sync.WaitGroup
	for _, e := range s.list() {
		if slices.Contains(want, e.config) {
			kept[e.config] = e.sink
		} else if e.sink != nil {
			stopping.Go(e.sink.Stop)
		}
	}
	stopping.Wait()
	return kept
}

// status is [node.Hooks.Sinks].
func (s *sinks) status() (list []fleet.Sink) {
	for _, e := range s.list() {
		list = append(list, e.status())
	}
	return list
}

func (e *sinkEntry) status() fleet.Sink {
	if e.sink != nil {
		return e.sink.Status()
	}
	c, text := &e.config, escape.Line(secret.MaskKeys(e.err.Error()))+"; then reload"
	unstarted := fleet.Sink{Name: c.Name, Account: c.Account, Stream: c.Stream, Destination: destinationLabel(c), Error: text, Summary: text}
	unstarted.SetConditions(health.List{health.SinkFailing.New("%s", text)})
	return unstarted
}

func (s *sinks) start(c *config.Sink) (*sink.Sink, error) {
	n := s.node
	to, err := newDestination(c, n.Machine())
	if err != nil {
		return nil, err
	}
	o := sink.Options{
		Name: c.Name, Account: c.Account, Stream: c.Stream, Destination: to, Label: destinationLabel(c), Engine: n.Engine, Now: n.Machine().Now, Log: n.Log,
		StoreDir: n.Config().JetStream.StoreDir, Disk: n.Machine().Disk,
		Config:   streamsOf(n).Config,
		Books:    func(ctx context.Context, q completeness.Query) completeness.Answer { return askBooks(ctx, n, q) },
		Awaited:  func(m sink.Erasable) string { return s.awaited(c, m) },
		History:  erasureHistory{n, c},
		Queue:    mqttQueue{n, accounts.StreamOf(c.Account, c.Stream)},
		Prefixes: func(edge string) []string { return prefixesOf(n, c, edge) },
		Planned: func() bool {
			registry := registryOf(n)
			return registry != nil && registry.PlansFor(c.Account, c.Stream)
		},
	}
	if member := clusterNode(n); member != nil {
		o.Cluster, o.Home = member.Cluster, func() string { return streamsOf(n).Home(c.Account, c.Stream) }
	}
	return sink.Start(o), nil
}

// prefixesOf is [sink.Options.Prefixes]. An edge's own file may set a prefix, or extend that of its plan.
func prefixesOf(n *node.Node, c *config.Sink, edge string) (list []string) {
	if targets := targetsOf(n); targets != nil {
		list = targets.Prefixes(cmp.Or(c.Account, accounts.Global), c.Stream, edge)
	}
	registry := registryOf(n)
	if registry == nil {
		return list
	}
	d, _ := registry.Device(edge) // an edge with a login has no plan
	feeders := streamsOf(n).Feeders(c.Account, c.Stream)
	for _, x := range plan.WithUnreduced(d.Exports) {
		if d.Account == c.Account && slices.Contains(feeders, x.To) {
			list = append(list, x.Prefix)
		}
	}
	return list
}

func newDestination(c *config.Sink, m node.Machine) (sink.Destination, error) {
	if c.Postgres != "" {
		return postgres.New(postgres.Options{
			URL: c.Postgres, Schema: c.Schema, Table: c.Table, Network: m.Network,
			Deduplicate: c.Deduplicate, AcrossEdges: c.AcrossEdges, Remember: c.Remember,
			DeduplicateByDefault: c.DeduplicateByDefault, RememberByDefault: c.RememberByDefault,
		})
	}
	return files.New(files.Options{Directory: c.Directory, Every: c.Every, Disk: m.Disk, Now: m.Now})
}

// destinationLabel names a destination for people. It leaves out the URL, which may have a password.
func destinationLabel(c *config.Sink) string {
	if c.Postgres != "" {
		return "table " + secret.Mask(strings.TrimPrefix(c.Schema+"."+c.Table, "."))
	}
	return "directory " + node.FullPath(c.Directory)
}

// checkSinks finds the mistakes that only a destination's own package knows. It contacts no destination.
func checkSinks(cfg *config.Config) error {
	var problems []*config.Problem
	for _, c := range cfg.Sinks {
		if _, err := newDestination(&c, node.Machine{}.WithDefaults()); err != nil {
			p := cfg.At("sinks")
			p.What = secret.MaskKeys(fmt.Sprintf("sink %q: %v", c.Name, err))
			problems = append(problems, p)
		}
	}
	if len(problems) > 0 {
		return &config.Error{Problems: problems}
	}
	return nil
}
