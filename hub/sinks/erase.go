package sinks

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/hub/host"
	"petiole/hub/sinks/erase"
	"petiole/hub/sinks/sink"
	"petiole/internal/config"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
)

// `hub erase` asks all nodes of all clusters, and prefers the answers of writers.

const eraseService = "sinks.erase"

// tableAnswer is one node's answer for a sink.
type tableAnswer struct {
	erase.Table
	Writer bool `json:"writer,omitempty"`
}

func (t *tableAnswer) sameSink(o tableAnswer) bool {
	return o.Account == t.Account && o.Stream == t.Stream && o.Sink == t.Sink
}

// eraseAnswer is the answer of a node, or of several.
type eraseAnswer struct {
	Tables []tableAnswer `json:"tables,omitempty"`
	Silent []string      `json:"silent,omitempty"`
}

func (a *eraseAnswer) add(more eraseAnswer) {
	a.Silent = append(a.Silent, more.Silent...)
	for _, t := range more.Tables {
		i := slices.IndexFunc(a.Tables, t.sameSink)
		if i < 0 {
			a.Tables = append(a.Tables, t)
		} else if t.Writer {
			a.Tables[i] = t
		}
	}
}

// gatherErasures asks all nodes or clusters, which kind names. One that lacks the service has no sink into a table.
func gatherErasures(ctx context.Context, call *host.Call[sink.EraseRequest, eraseAnswer], kind string, req sink.EraseRequest) (all eraseAnswer) {
	for _, r := range call.AtAll(ctx, req) {
		if r.Err != nil && !errors.Is(r.Err, host.ErrNoService) {
			r.Answer = eraseAnswer{Silent: []string{kind + " " + r.From}}
		}
		all.add(r.Answer)
	}
	return all
}

// erase is [erase.Service.Sinks].
func (s *Feature) erase(ctx context.Context, req sink.EraseRequest) erase.Answer {
	ctx, cancel := context.WithTimeout(ctx, sink.ErasePatience+2*time.Second)
	defer cancel()
	all := gatherErasures(ctx, s.erasures.clusters, "cluster", req)
	a := erase.Answer{Silent: all.Silent}
	for _, t := range all.Tables {
		a.Tables = append(a.Tables, t.Table)
	}
	return a
}

// clusterErase tolerates a silent node if others have answered for a sink, because all nodes should have the same.
func (s *Feature) clusterErase(ctx context.Context, req sink.EraseRequest) eraseAnswer {
	ctx, cancel := context.WithTimeout(ctx, sink.ErasePatience+time.Second)
	defer cancel()
	a := gatherErasures(ctx, s.erasures.nodes, "node", req)
	if len(a.Tables) > 0 {
		a.Silent = nil
	}
	return a
}

func (s *Feature) nodeErase(ctx context.Context, req sink.EraseRequest) eraseAnswer {
	entries := s.list()
	if entries == nil && len(s.host.Config().Sinks) > 0 {
		return eraseAnswer{Silent: []string{"a node that is starting or stopping"}}
	}
	recording := slices.DeleteFunc(slices.Clone(entries), func(e entry) bool { return !e.config.Remember })
	var a eraseAnswer
	a.add(eraseAnswer{Tables: host.Concurrently(recording, func(e entry) tableAnswer { return s.tableErase(ctx, &e, req) })})
	return a
}

func (s *Feature) tableErase(ctx context.Context, e *entry, req sink.EraseRequest) tableAnswer {
	c := &e.config
	t := erase.Table{Account: cmp.Or(c.Account, accounts.Global), Stream: c.Stream, Sink: c.Name, Label: Label(c)}
	var state *sink.Erasure
	if e.sink != nil {
		state = e.sink.Erase(ctx, req)
	}
	if state == nil {
		t.Problem = cmp.Or(e.status().Error, "the stream's leader does not answer for this sink: see `hub status`, and give all nodes the same `sinks`")
		return tableAnswer{Table: t}
	}
	t.Erasure, t.Feeders = *state, s.host.Streams().Feeders(c.Account, c.Stream)
	t.Others = s.otherCopies(c, t.Feeders)
	return tableAnswer{t, true}
}

// erasureHistory is the [sink.History] of one sink.
type erasureHistory struct {
	host *host.Host
	sink *config.Sink
}

func (h erasureHistory) Erasures() map[string]uint64 {
	if registry := h.host.Registry(); registry != nil {
		return registry.Erasures(h.sink.Account, h.sink.Name)
	}
	return nil
}

func (h erasureHistory) Record(reason string, rows uint64, by admin.Caller) error {
	reg := h.host.Registry()
	if reg == nil {
		return errSinksOff
	}
	e := registry.Erasure{Account: h.sink.Account, Sink: h.sink.Name, Reason: reason, Rows: rows}
	return reg.RecordErasure(e, Label(h.sink), by)
}
