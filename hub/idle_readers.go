package hub

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/hub/host/member"
	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/config"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
)

// A sink or a delivery idles while another cluster has its stream. That is well only if that cluster has the
// same entry. Otherwise no cluster does its work.

const (
	// readersService lists a cluster's [configuredReader] values.
	readersService  = "readers.configured"
	readersTimeout  = 5 * time.Second
	askReadersEvery = 10 * time.Second
	// readerPatience leaves time to reload the clusters one after the other.
	readerPatience = 30 * time.Second
)

// configuredReader is an entry of `sinks` or `deliver`.
type configuredReader struct {
	Stream accounts.StreamID
	Sink   string // empty for a delivery
}

func configuredReaders(cfg *config.Config) (list []configuredReader) {
	for _, c := range cfg.Deliver {
		list = append(list, configuredReader{Stream: accounts.StreamOf(c.Account, c.Stream)})
	}
	for _, c := range cfg.Sinks {
		list = append(list, configuredReader{accounts.StreamOf(c.Account, c.Stream), c.Name})
	}
	return list
}

func (c configuredReader) String() string {
	if c.Sink == "" {
		return "`deliver`"
	}
	return "sink " + c.Sink
}

// sinkIn returns the reader's entry of `sinks`, or nil.
func (c configuredReader) sinkIn(cfg *config.Config) *config.Sink {
	for i, s := range cfg.Sinks {
		if s.Name == c.Sink && accounts.StreamOf(s.Account, s.Stream) == c.Stream {
			return &cfg.Sinks[i]
		}
	}
	return nil
}

// idleReaders finds this node's readers that the cluster of their stream lacks.
type idleReaders struct {
	app     *node.Node
	member  *member.Node
	cancel  context.CancelFunc // nil before start
	running sync.WaitGroup

	mu      sync.Mutex
	lacking map[configuredReader]time.Time // since when
}

// newIdleReaders must run before the mesh and the gateway start.
func newIdleReaders(n *node.Node, member *member.Node) *idleReaders {
	r := &idleReaders{app: n, member: member}
	member.Mesh.Serve(readersService, r.serve)
	member.Gateway.Serve(readersService, r.serve)
	return r
}

func (r *idleReaders) serve(ctx context.Context, _ string, _ []byte) ([]byte, error) {
	if r.app.Engine == nil { // a node without JetStream has no readers
		return r.member.Mesh.Call(ctx, cmp.Or(r.member.Cluster.Members()...), readersService, nil)
	}
	return json.Marshal(configuredReaders(r.app.Config()))
}

func (r *idleReaders) start() {
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	r.running.Go(func() {
		for retry.Sleep(ctx, askReadersEvery) {
			r.record(r.findLacking(ctx))
		}
	})
}

func (r *idleReaders) stop() {
	if r.cancel != nil {
		r.cancel()
	}
	r.running.Wait()
}

func (r *idleReaders) home(c configuredReader) string {
	return r.member.Home(c.Stream.Account, c.Stream.Name)
}

// findLacking skips a cluster that does not answer. It fails the check by its absence.
func (r *idleReaders) findLacking(ctx context.Context) (lacking []configuredReader) {
	ctx, cancel := context.WithTimeout(ctx, readersTimeout)
	defer cancel()
	byHome := map[string][]configuredReader{}
	for _, c := range configuredReaders(r.app.Config()) {
		if home := r.home(c); home != "" {
			byHome[home] = append(byHome[home], c)
		}
	}
	for home, idle := range byHome {
		var theirs []configuredReader
		if doc, err := r.member.Gateway.Call(ctx, home, readersService, nil); err == nil && json.Unmarshal(doc, &theirs) == nil {
			lacking = append(lacking, slices.DeleteFunc(idle, func(c configuredReader) bool { return slices.Contains(theirs, c) })...)
		}
	}
	return lacking
}

func (r *idleReaders) record(lacking []configuredReader) {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := map[configuredReader]time.Time{}
	for _, c := range lacking {
		next[c] = cmp.Or(r.lacking[c], time.Now())
	}
	r.lacking = next
}

func (r *idleReaders) conditions() (list health.List) {
	r.mu.Lock()
	lacking := maps.Clone(r.lacking)
	r.mu.Unlock()
	for _, c := range configuredReaders(r.app.Config()) {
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
