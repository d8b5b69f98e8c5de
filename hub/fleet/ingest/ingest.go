// Package ingest stores the edges' exports at the hub. It implements the link's Targets on top of the
// JetStream engine, and creates missing streams. Each batch becomes one record of the stream's log,
// so its messages and the export's new position are stored atomically.
//
//	link: batch ──► budget ──► Stream.Ingest ──► log, fdatasync ──► Apply
//	  ▲                                                              │
//	  └───────────── position (acknowledgement) ◄────────────────────┘
//
// In a cluster this runs on the stream's leader. The edge's node authorizes the offer and relays
// the commands (relay.go, serve.go). An export ends when the leader changes, and the edge offers it
// again. Nothing is retried here, because only the next leader's position shows what was stored.
package ingest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

// These are the defaults of Options.PerExport and Options.Total, in bytes.
const (
	DefaultPerExport = 16 << 20
	DefaultTotal     = 256 << 20
)

// Options configure Targets.
type Options struct {
	Engine *jetstream.Engine
	// Cluster is nil on a single hub.
	Cluster Cluster
	// Revoked reports whether an invited edge's device key was revoked or replaced. The node that
	// leads the stream calls it, because the node that the edge is connected to may have an
	// outdated registry. Such a device also does not make a stream shared. The function must not block, and may be nil.
	Revoked func(edge string) bool
	// Refilled is called at a stream's leader if an edge is about to send messages that a hub has had before. It may be nil.
	Refilled func(account, stream string)
	// Template is the configuration of streams that are created for exports;
	// Name and Subjects are set for each. The zero value is a file stream
	// without limits.
	Template api.StreamConfig
	// NoCreate makes exports to streams that do not exist fail.
	NoCreate bool
	// PerExport and Total limit the bytes that are proposed but not applied yet, for one export and
	// for all exports together. Zero selects the default.
	PerExport, Total int64
	// Patience is how long a batch waits for space in a full stream with the discard policy "new".
	// The edge then gets an error. Zero selects DefaultPatience.
	Patience time.Duration
	Log      *slog.Logger
}

// Targets implements transfer.Targets.
type Targets struct {
	o     Options
	log   *slog.Logger
	total *budget
	msgs  atomic.Int64 // the number of messages that are proposed but not applied yet; the field total counts their bytes

	accounts sync.Map // maps an account's name to its *accountLoad

	waiting sync.Map // for each account and edge, the one export (*target) that is waiting for space in a full stream
	stuck   sync.Map // maps an exportKey to a shortage, for each export that has found no space in its stream

	elsewhere sync.Map // maps an account and a stream to a sighting
	prefixes  sync.Map // maps a sender to its latest prefixes, a []string
	warned    sync.Map // has each stream and risk that warnOfRisks has logged

	ctx     context.Context // cancelling it closes the connections that relay exports between nodes
	cancel  context.CancelFunc
	running sync.WaitGroup // the goroutines of the connections that relay exports to other nodes

	mu     sync.Mutex
	relays map[leader]*relay               // the connections that relay exports to other nodes
	open   map[string]map[*target]struct{} // the open exports, by the edge's device key

	writers map[*jetstream.Stream]*writers // the same exports by stream; guarded by mu
}

var _ transfer.Targets = (*Targets)(nil)

// New returns the targets in the engine.
func New(o Options) *Targets {
	if o.PerExport <= 0 {
		o.PerExport = DefaultPerExport
	}
	if o.Total <= 0 {
		o.Total = DefaultTotal
	}
	if o.Patience <= 0 {
		o.Patience = DefaultPatience
	}
	s := &Targets{o: o, log: o.Log, total: newBudget(o.Total), open: map[string]map[*target]struct{}{}, relays: map[leader]*relay{}}
	s.writers = map[*jetstream.Stream]*writers{}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	s.adoptBuckets()
	return s
}

// Open implements transfer.Targets. The identity determines which streams the edge may write.
func (ts *Targets) Open(ctx context.Context, id *auth.Identity, o *frame.Offer) (transfer.Target, error) {
	if !id.MayWrite(o.To) {
		return nil, &frame.Error{Code: frame.CodeDenied, Text: fmt.Sprintf(
			"user %q may not write stream %q of the hub: %s", id.User, o.To, id.Remedy(o.To))}
	}
	if api.IsMQTTName(o.To) {
		return nil, &frame.Error{Code: frame.CodeTarget, Text: fmt.Sprintf("the hub keeps stream %q for MQTT: export to another name", o.To)}
	}
	mark, err := annotationOf(id, o)
	if err != nil {
		return nil, err
	}
	r := newRequest(id, o)
	var w writer
	switch {
	case ts.o.Cluster != nil:
		w, err = ts.route(ctx, r, o.Stream)
	case ts.o.Engine.Serves(r.Account):
		w, err = ts.openSingle(ctx, r, o.Stream)
	default:
		err = api.ErrNotEnabledForAccount
	}
	if errors.Is(err, frame.ErrIsolated) {
		return nil, err
	}
	if err != nil {
		return nil, failure(r.label(), err)
	}
	return &export{writer: w, req: r, annotation: mark, site: siteOf(r, w), objects: namingOf(o), log: ts.log}, nil
}

// openSingle opens an export on a hub without a cluster. The argument from is the name of the
// edge's stream.
func (ts *Targets) openSingle(ctx context.Context, r *request, from string) (*target, error) {
	st, ok := ts.o.Engine.StreamOf(r.Account, r.To)
	if !ok {
		cfg, err := ts.template(r.To, from)
		if err != nil {
			return nil, err
		}
		if st, err = ts.o.Engine.EnsureStreamOf(r.Account, cfg); err != nil {
			return nil, err
		}
		ts.logCreated(r)
	}
	return ts.openTarget(ctx, st, r)
}

func (ts *Targets) logCreated(r *request) {
	ts.log.Info("stream created for an export", "stream", r.label(), "edge", r.Edge, "name", r.Name)
}

// template returns the configuration for a new stream on the hub. That stream receives the messages
// of an edge's stream, whose name is in the argument from.
func (ts *Targets) template(name, from string) (api.StreamConfig, error) {
	cfg := ts.o.Template
	if ts.o.NoCreate {
		return cfg, &frame.Error{Code: frame.CodeTarget, Text: fmt.Sprintf(
			"the hub has no stream %q and does not create any: create it with metadata %s=true", name, jetstream.MetaIngest)}
	}
	cfg.Name, cfg.Subjects, cfg.Replicas = name, nil, max(cfg.Replicas, 1)
	cfg.Metadata = map[string]string{jetstream.MetaIngest: "true"}
	maps.Copy(cfg.Metadata, ts.o.Template.Metadata)
	cfg.BucketFrom(from)
	return cfg, nil
}

// Close ends the connections to and from other nodes. A single hub need not call it.
func (ts *Targets) Close() {
	ts.mu.Lock() // taking and releasing the lock ensures that no new relay connection starts after this point
	ts.cancel()
	ts.mu.Unlock()
	ts.running.Wait()
}
