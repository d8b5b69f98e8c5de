// Package edges is what a hub remembers of every edge that was ever linked: how it fares, or how
// it fared when it was last heard of. The memory is a key-value bucket, which clients may read
// and watch as any other, and only the hub writes.
package edges

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"petiole/hub/devices"
	"petiole/internal/accounts"
	"petiole/internal/fleet"
	"petiole/internal/jetstream"
)

// Options are what a Book is made of.
type Options struct {
	Engine *jetstream.Engine
	Links  func(now time.Time) []fleet.Edge // describes the edges that are connected
	Hub    func() fleet.Hub                 // describes the hub itself
	// Refused returns why the edge with a device key is not let in, if it asks to be (nil: none does).
	Refused func(device string) string
	// Orphaned decides [fleet.Edge.Orphaned] (nil: a single hub).
	Orphaned func(*fleet.Edge) bool
	// Devices returns the edges that were invited (nil: there are none).
	Devices func() []devices.Device
	// Created returns when a stream of the hub was created; zero if there is none (nil: ask Engine).
	Created func(account, stream string) time.Time
	// Buckets store the book (nil: those of Engine).
	Buckets Buckets
	// Started is since when edges can connect (zero: now).
	Started time.Time
	Log     *slog.Logger
}

const (
	// scanInterval is how often the edges are looked at for what is to be kept.
	scanInterval = 2 * time.Second
	// heartbeatInterval is how often the hub notes that it runs.
	heartbeatInterval = time.Minute
	// maxEdges bounds how many are remembered: a login lets in any number of device keys. Those
	// that were silent for longest are forgotten first.
	maxEdges = 20_000
	// writeRate and writeBurst bound what is written, in octets (a second). When all edges change
	// at once, the bucket is some minutes behind what the hub itself tells.
	writeRate, writeBurst = 12 << 10, 512 << 10
)

// id is what an edge is known by. Somebody may have the same device key in two accounts.
type id struct{ account, device string }

func idOf(e *fleet.Edge) id { return id{cmp.Or(e.Account, accounts.Global), e.ID} }

// Tracker is a hub's memory of its edges. All methods may be called from any goroutine.
type Tracker struct {
	o       Options
	log     *slog.Logger
	started time.Time
	budget  *rate.Limiter
	cancel  context.CancelFunc
	done    chan struct{}

	writing       sync.Mutex           // held while buckets are written
	failed        map[string]time.Time // when trouble with an account's bucket was logged
	refused       bool                 // a bucket has refused a write since the last flush
	lastHeartbeat time.Time            // when the hub noted last that it runs

	mu      sync.Mutex // guards what follows, and is held without I/O
	stopped time.Time  // when the hub was last known to run before
	edges   map[id]*entry
	curve   fleet.Curve // how many were silent or behind
}

// Open reads what is remembered, and returns a book that is kept from now on until Close.
func Open(o Options) *Tracker {
	b := newTracker(o, time.Now())
	ctx, cancel := context.WithCancel(context.Background())
	b.cancel = cancel
	go func() {
		defer close(b.done)
		tick := time.NewTicker(scanInterval)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case now := <-tick.C:
				b.scan(now, minWriteInterval)
			}
		}
	}()
	return b
}

func newTracker(o Options, now time.Time) *Tracker {
	b := &Tracker{
		o: o, log: o.Log, started: now, done: make(chan struct{}), budget: rate.NewLimiter(writeRate, writeBurst),
		failed: map[string]time.Time{}, edges: map[id]*entry{},
	}
	if b.log == nil {
		b.log = slog.New(slog.DiscardHandler)
	}
	if o.Buckets == nil {
		b.o.Buckets = localBuckets{o.Engine, map[string]*jetstream.Stream{}}
	}
	b.load()
	if !o.Started.IsZero() {
		b.started = o.Started
	}
	if b.stopped.After(b.started) { // another node kept the book meanwhile
		b.stopped = time.Time{}
	}
	return b
}

// Peek returns the report of a book that is read for this purpose, and never written.
func Peek(o Options) fleet.Report { return newTracker(o, time.Now()).Report() }

// Abandon stops without writing, because another node keeps the book.
func (b *Tracker) Abandon() {
	b.cancel()
	<-b.done
}

// Close notes how the edges are, and stops.
func (b *Tracker) Close() {
	b.Abandon()
	b.flush(time.Now())
}

// flush writes all changes. A bucket that a client has written to takes three rounds: the first
// deletes it, the second finds it gone, and the third fills the new one.
func (b *Tracker) flush(now time.Time) {
	for range 3 {
		b.scan(now, 0)
		b.writing.Lock()
		b.writeHeartbeat(now)
		again := b.refused
		b.refused = false
		b.writing.Unlock()
		if !again {
			return
		}
	}
}

// Report returns how all edges fare, the worst first.
func (b *Tracker) Report() fleet.Report {
	r := b.report(time.Now())
	b.mu.Lock()
	defer b.mu.Unlock()
	r.Hub.History = b.curve.Values()
	for i := range r.Edges {
		if e := b.edges[idOf(&r.Edges[i])]; e != nil {
			r.Edges[i].History = e.curve.Values()
		}
	}
	return r
}

// report is Report without histories.
func (b *Tracker) report(now time.Time) fleet.Report {
	r := fleet.Report{Time: now, Hub: b.o.Hub()}
	links := b.o.Links(now)
	revoked, replaced := b.devices()
	b.mu.Lock()
	b.observe(now, links)
	b.inheritReplaced(now, replaced)
	for id, e := range b.edges {
		e.countDeleted(now, func(stream string) time.Time { return b.created(id.account, stream) })
	}
	r.Hub.Started, r.Hub.Stopped = b.started, b.stopped
	r.Edges = b.remembered()
	b.mu.Unlock()
	for i := range r.Edges {
		e := &r.Edges[i]
		e.Revoked = revoked[idOf(e)]
		e.Orphaned = !e.Online && b.o.Orphaned != nil && b.o.Orphaned(e)
		if !e.Online && b.o.Refused != nil {
			e.Refused = b.o.Refused(e.ID)
		}
	}
	r.Judge()
	return r
}

// observe takes in what is known of the edges that are connected; the others are not.
func (b *Tracker) observe(now time.Time, links []fleet.Edge) {
	online := make(map[id]bool, len(links))
	for i := range links {
		e := &links[i]
		online[idOf(e)] = true
		known := b.edges[idOf(e)]
		if known == nil {
			b.evictIfFull()
			known = &entry{}
			b.edges[idOf(e)] = known
		}
		known.observe(now, e)
	}
	for id, e := range b.edges {
		if e.edge.Online && !online[id] {
			e.edge.Online = false
		}
	}
}

// evictIfFull forgets the edge that was silent for longest, if there are too many.
func (b *Tracker) evictIfFull() {
	if len(b.edges) < maxEdges {
		return
	}
	var oldest *entry
	var at id
	for id, e := range b.edges {
		if !e.edge.Online && (oldest == nil || e.edge.Seen.Before(oldest.edge.Seen)) {
			oldest, at = e, id
		}
	}
	delete(b.edges, at)
}

// devices returns when invited edges were shut out (zero: they are not), and which have replaced
// which. A replaced edge stays until its successor has linked, so that a shop never drops out of
// the list.
func (b *Tracker) devices() (revoked map[id]time.Time, replaced []replacement) {
	if b.o.Devices == nil {
		return nil, nil
	}
	revoked = map[id]time.Time{}
	for _, d := range b.o.Devices() {
		next := id{cmp.Or(d.Account, accounts.Global), d.Key}
		revoked[next] = d.Revoked
		for _, key := range d.Former {
			replaced = append(replaced, replacement{id{next.account, key}, next})
		}
	}
	return revoked, slices.DeleteFunc(replaced, func(r replacement) bool { _, current := revoked[r.former]; return current })
}

// key is where the bucket has an edge: name and device, so that "store-42.*" finds it whatever
// machine it is.
func key(e *fleet.Edge) string { return strings.TrimPrefix(tokens(e.Name)+"."+e.ID, ".") }

// tokens makes of a name what may be in the key of a bucket.
func tokens(name string) string {
	name = strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("-_=/.", r) {
			return r
		}
		return '_'
	}, name)
	return strings.Join(strings.FieldsFunc(name, func(r rune) bool { return r == '.' }), ".")
}
