// Package sinks runs the sinks of a hub's configuration, and answers for those of all nodes and clusters. Package sink
// has one sink, and packages postgres and files have the destinations. See README.md.
package sinks

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"petiole/hub/fleet/commands"
	"petiole/hub/host"
	"petiole/hub/sinks/erase"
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
	"petiole/node/ops/admin"
)

// Feature runs the sinks of a node's configuration. The node's lock orders its changes.
type Feature struct {
	host.Idle
	host       *host.Host
	statements func(context.Context, completeness.Query) completeness.Answer
	entries    atomic.Pointer[[]entry] // in the order of the configuration; nil unless the node runs

	streamCounts sink.StreamCounts

	counts   calls[sink.CountRequest, *sink.Count]
	erasures calls[sink.EraseRequest, eraseAnswer]
	blocks   calls[completeness.Request, []sinkBlock]
	queue    *host.Call[queueRequest, queueAnswer]
}

// calls has the two steps of a question about sinks. It goes to each cluster, and there one node asks all nodes.
type calls[Q, A any] struct{ nodes, clusters *host.Call[Q, A] }

func declare[Q, A any](h *host.Host, service string, forNode, forCluster func(context.Context, Q) (A, error)) calls[Q, A] {
	return calls[Q, A]{host.NodeCall(h, service, forNode), host.ClusterCall(h, service, forCluster)}
}

// New returns the feature. statements is [sink.Options.Statements].
func New(h *host.Host, statements func(context.Context, completeness.Query) completeness.Answer) *Feature {
	s := &Feature{host: h, statements: statements}
	s.counts = declare(h, countService, host.Infallible(s.nodeCount), host.Infallible(s.clusterCount))
	s.erasures = declare(h, eraseService, host.Infallible(s.nodeErase), host.Infallible(s.clusterErase))
	s.blocks = declare(h, periodsService, s.nodeBlocks, s.clusterBlocks)
	s.queue = host.NodeCall(h, queueService, s.answerQueue)
	return s
}

// EdgeCommands implements [host.Feature].
func (s *Feature) EdgeCommands(l *host.Listener) commands.Table {
	if l == nil && !s.host.SharesEdges() {
		return nil
	}
	return (&erase.Service{Sinks: s.erase}).Commands()
}

type entry struct {
	config config.Sink
	sink   *sink.Sink
	err    error // why sink is nil: a file that the URL names has changed since Check
}

func (s *Feature) list() []entry {
	if entries := s.entries.Load(); entries != nil {
		return *entries
	}
	return nil
}

// Start makes the running sinks those of the configuration. An unchanged sink keeps running.
func (s *Feature) Start() {
	want := s.host.Config().Sinks
	kept := s.stopExcept(want)
	var next []entry
	for _, c := range want {
		e := entry{config: c, sink: kept[c]}
		if e.sink != nil {
			e.sink.Reloaded()
		} else {
			e.sink, e.err = s.start(&c)
		}
		next = append(next, e)
	}
	s.entries.Store(&next)
}

// Reload implements [host.Feature].
func (s *Feature) Reload() {
	if s.entries.Load() == nil {
		return
	}
	var before []config.Sink
	for _, e := range s.list() {
		before = append(before, e.config)
	}
	s.Start()
	if l := s.host.Listener(); l != nil {
		l.Impact.NoteEndedSinks(before)
	}
}

// Stop implements [host.Feature].
func (s *Feature) Stop() {
	s.stopExcept(nil)
	s.entries.Store(nil)
}

// stopExcept stops the sinks that are not wanted, and returns the others.
func (s *Feature) stopExcept(want []config.Sink) map[config.Sink]*sink.Sink {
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

// Describe implements [host.Feature].
func (s *Feature) Describe(st *admin.Status) { st.Sinks = s.Status() }

// Status describes this node's sinks. It does not wait.
func (s *Feature) Status() (list []fleet.Sink) {
	for _, e := range s.list() {
		list = append(list, e.status())
	}
	return list
}

func (e *entry) status() fleet.Sink {
	if e.sink != nil {
		return e.sink.Status()
	}
	c, text := &e.config, escape.Line(secret.MaskKeys(e.err.Error()))+"; then reload"
	unstarted := fleet.Sink{Name: c.Name, Account: c.Account, Stream: c.Stream, Destination: Label(c), Error: text, Summary: text}
	unstarted.SetConditions(health.List{health.SinkFailing.New("%s", text)})
	return unstarted
}

func (s *Feature) start(c *config.Sink) (*sink.Sink, error) {
	h := s.host
	to, err := NewDestination(c, h.Machine())
	if err != nil {
		return nil, err
	}
	o := sink.Options{
		Name: c.Name, Account: c.Account, Stream: c.Stream, Destination: to, Label: Label(c), Engine: h.Engine, Now: h.Machine().Now, Log: h.Log,
		StoreDir: h.Config().JetStream.StoreDir, Disk: h.Machine().Disk,
		Config:     h.Streams().Config,
		Statements: s.statements,
		Awaited:    func(m sink.Erasable) string { return s.awaited(c, m) },
		History:    erasureHistory{h, c},
		Queue:      mqttQueue{s, accounts.StreamOf(c.Account, c.Stream)},
		Prefixes:   func(edge string) []string { return prefixesOf(h, c, edge) },
		Cluster:    h.Streams().Leaders(),
		Home:       func() string { return h.Streams().Home(c.Account, c.Stream) },
		Planned: func() bool {
			registry := h.Registry()
			return registry != nil && registry.PlansFor(c.Account, c.Stream)
		},
	}
	return sink.Start(o), nil
}

// prefixesOf is [sink.Options.Prefixes]. An edge's own file may set a prefix, or extend that of its plan.
func prefixesOf(h *host.Host, c *config.Sink, edge string) (list []string) {
	if targets := h.Stores().Targets; targets != nil {
		list = targets.Prefixes(cmp.Or(c.Account, accounts.Global), c.Stream, edge)
	}
	registry := h.Registry()
	if registry == nil {
		return list
	}
	d, _ := registry.Device(edge) // an edge with a login has no plan
	feeders := h.Streams().Feeders(c.Account, c.Stream)
	for _, x := range plan.WithUnreduced(d.Exports) {
		if d.Account == c.Account && slices.Contains(feeders, x.To) {
			list = append(list, x.Prefix)
		}
	}
	return list
}

// NewDestination returns the destination of a sink. It contacts nothing.
func NewDestination(c *config.Sink, m node.Machine) (sink.Destination, error) {
	if c.Postgres != "" {
		return postgres.New(postgres.Options{
			URL: c.Postgres, Schema: c.Schema, Table: c.Table, Network: m.Network,
			Deduplicate: c.Deduplicate, AcrossEdges: c.AcrossEdges, Remember: c.Remember,
			DeduplicateByDefault: c.DeduplicateByDefault, RememberByDefault: c.RememberByDefault,
		})
	}
	return files.New(files.Options{Directory: c.Directory, Every: c.Every, Disk: m.Disk, Now: m.Now})
}

// Label names a destination for people. It leaves out the URL, which may have a password.
func Label(c *config.Sink) string {
	if c.Postgres != "" {
		return "table " + secret.Mask(strings.TrimPrefix(c.Schema+"."+c.Table, "."))
	}
	return "directory " + node.FullPath(c.Directory)
}

// Check finds the mistakes that only a destination's own package knows. It contacts no destination.
func Check(cfg *config.Config) error {
	var problems []*config.Problem
	for _, c := range cfg.Sinks {
		if _, err := NewDestination(&c, node.Machine{}.WithDefaults()); err != nil {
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
