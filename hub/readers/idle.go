// Package readers sees to it that a stream's sinks and deliveries run in the cluster that has the stream. It reports
// those that do not, and checks them before a stream moves.
package readers

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/hub/host"
	"petiole/hub/host/member"
	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/config"
	"petiole/internal/nats/access/accounts"
)

// A sink or a delivery idles while another cluster has its stream. That is well only if that cluster has the
// same entry. Otherwise no cluster does its work.

const (
	// readersService lists a cluster's [Reader] values. Its request is empty, so it is no [host.Call].
	readersService  = "readers.configured"
	readersTimeout  = 5 * time.Second
	askReadersEvery = 10 * time.Second
	// readerPatience leaves time to reload the clusters one after the other.
	readerPatience = 30 * time.Second
)

// Reader is an entry of `sinks` or `deliver`.
type Reader struct {
	Stream accounts.StreamID
	Sink   string // empty for a delivery
}

// Configured lists the readers of a configuration.
func Configured(cfg *config.Config) (list []Reader) {
	for _, c := range cfg.Deliver {
		list = append(list, Reader{Stream: accounts.StreamOf(c.Account, c.Stream)})
	}
	for _, c := range cfg.Sinks {
		list = append(list, Reader{accounts.StreamOf(c.Account, c.Stream), c.Name})
	}
	return list
}

func (c Reader) String() string {
	if c.Sink == "" {
		return "`deliver`"
	}
	return "sink " + c.Sink
}

// sinkIn returns the reader's entry of `sinks`, or nil.
func (c Reader) sinkIn(cfg *config.Config) *config.Sink {
	for i, s := range cfg.Sinks {
		if s.Name == c.Sink && accounts.StreamOf(s.Account, s.Stream) == c.Stream {
			return &cfg.Sinks[i]
		}
	}
	return nil
}

// Feature finds this node's readers that the cluster of their stream lacks.
type Feature struct {
	host.Idle
	host    *host.Host
	cancel  context.CancelFunc // nil before start
	running sync.WaitGroup

	mu      sync.Mutex
	lacking map[Reader]time.Time // since when
}

// New returns the feature.
func New(h *host.Host) *Feature {
	r := &Feature{host: h}
	h.OnJoin(func(m *member.Node) {
		if m.Gateway != nil {
			m.Mesh.Serve(readersService, r.serve)
			m.Gateway.Serve(readersService, r.serve)
		}
	})
	return r
}

func (r *Feature) serve(ctx context.Context, _ string, _ []byte) ([]byte, error) {
	if r.host.Engine == nil { // a node without JetStream has no readers
		return r.host.Member().Mesh.Call(ctx, cmp.Or(r.host.Member().Cluster.Members()...), readersService, nil)
	}
	return json.Marshal(Configured(r.host.Config()))
}

// Start implements [host.Feature].
func (r *Feature) Start() {
	if r.host.Gateway() == nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	r.running.Go(func() {
		for retry.Sleep(ctx, askReadersEvery) {
			r.record(r.findLacking(ctx))
		}
	})
}

// Stop implements [host.Feature].
func (r *Feature) Stop() {
	if r.cancel != nil {
		r.cancel()
	}
	r.running.Wait()
}

func (r *Feature) home(c Reader) string {
	return r.host.Member().Home(c.Stream.Account, c.Stream.Name)
}

// findLacking skips a cluster that does not answer. It fails the check by its absence.
func (r *Feature) findLacking(ctx context.Context) (lacking []Reader) {
	ctx, cancel := context.WithTimeout(ctx, readersTimeout)
	defer cancel()
	byHome := map[string][]Reader{}
	for _, c := range Configured(r.host.Config()) {
		if home := r.home(c); home != "" {
			byHome[home] = append(byHome[home], c)
		}
	}
	for home, idle := range byHome {
		var theirs []Reader
		if doc, err := r.host.Member().Gateway.Call(ctx, home, readersService, nil); err == nil && json.Unmarshal(doc, &theirs) == nil {
			lacking = append(lacking, slices.DeleteFunc(idle, func(c Reader) bool { return slices.Contains(theirs, c) })...)
		}
	}
	return lacking
}

func (r *Feature) record(lacking []Reader) {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := map[Reader]time.Time{}
	for _, c := range lacking {
		next[c] = cmp.Or(r.lacking[c], time.Now())
	}
	r.lacking = next
}

// Conditions lists the readers that no cluster runs. The node must have a gateway.
func (r *Feature) Conditions() (list health.List) {
	r.mu.Lock()
	lacking := maps.Clone(r.lacking)
	r.mu.Unlock()
	for _, c := range Configured(r.host.Config()) {
		since, lacks := lacking[c]
		switch home := r.home(c); {
		case !lacks || time.Since(since) < readerPatience || home == "":
		case c.Sink != "":
			list.Add(health.SinkFailing.New("sink %s writes nothing, because stream %s lives in cluster %s, which lacks that sink: add it to `sinks` there, and reload", c.Sink, c.Stream, home))
		default:
			list.Add(health.DeliveryFailing.New("stream %s is not delivered, because it lives in cluster %s: add it to `deliver` there, and reload", c.Stream, home))
		}
	}
	return list
}
