package tracker

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/frame"
)

// The files completeness*.go drive package completeness. Each scan shows the logs the registry, the links and the streams, in
// this order. It then asks for watermarks, and saves what has changed.

// CompletenessOptions configure a tracker's completeness logs.
type CompletenessOptions struct {
	Registry Registry
	// Ask sends a notice, and returns the links that it has reached.
	Ask func(fleet.WatermarkNotice) []fleet.Link
	// Inspect is [Inspect] for the streams of all clusters. If it is nil, the tracker asks its engine.
	Inspect func([]Inquiry) []History
	// Buckets has [CompletenessStream]. If it is nil, the tracker uses its engine.
	Buckets Buckets
	// Ready returns why the completeness logs cannot be kept yet. It may be nil.
	Ready func() error
}

// Registry has the invited edges. [registry.Registry] documents the methods.
type Registry interface {
	Records() []*registry.Device
	RiskyChanges() []registry.RiskyChange
	Strays() (running []registry.Stray, forgotten []string)
	Departures() map[string]time.Time
	Dismiss(name, key string) error
}

// maxLogs bounds the completeness logs that reports can begin. Those of plans are bounded by the registry.
const maxLogs = 10 * maxEdges

// shop is an edge's name within its account.
type shop struct{ account, name string }

func shopOf(n completeness.Name) shop { return shop{n.Account, n.Edge} }

// completenessLogs holds the completeness logs of a tracker's edges. It is safe for concurrent use.
type completenessLogs struct {
	t    *Tracker
	o    *CompletenessOptions
	open atomic.Bool

	mu      sync.Mutex // guards what follows; taken before Tracker.mu, and never held while a bucket is written
	opened  time.Time
	byShop  map[shop][]*completeness.Log
	roster  roster
	links   map[id]*question
	streams map[accounts.StreamID]*watched
	store   logStore
	shared  map[lineID][]*completeness.Log // the completeness logs of each computer that has several for one stream
}

// lineID names the lines of one computer for streams of one name.
type lineID struct{ device, stream string }

func newCompletenessLogs(t *Tracker, now time.Time) *completenessLogs {
	bs := &completenessLogs{t: t, o: t.o.Completeness, byShop: map[shop][]*completeness.Log{}, streams: map[accounts.StreamID]*watched{}}
	bs.tryOpen(now)
	return bs
}

// kept reports whether the completeness logs are open. They then stay so.
func (bs *completenessLogs) kept() bool { return bs.open.Load() }

// tryOpen reads the completeness logs, once all nodes can keep them. It reports whether they are open.
func (bs *completenessLogs) tryOpen(now time.Time) bool {
	if bs.kept() || bs.o == nil || bs.o.Ready != nil && bs.o.Ready() != nil {
		return bs.kept()
	}
	bs.mu.Lock()
	defer bs.mu.Unlock()
	bs.opened, bs.roster = now, readRoster(bs.o.Registry)
	bs.load(now)
	bs.followMoves(now)
	bs.adopt(completeness.Stamp(now))
	bs.open.Store(true)
	return true
}

// adopt begins the completeness logs of exports that the hub knew before it kept any. Their past is unknown.
func (bs *completenessLogs) adopt(now time.Time) {
	begin := func(s shop, stream string) *completeness.Log {
		b := bs.find(s, stream)
		if b == nil {
			b = bs.add(s, stream)
			b.Began = now
		}
		return b
	}
	bs.t.mu.Lock()
	defer bs.t.mu.Unlock()
	for at, e := range bs.t.edges {
		s, d := bs.roster.shopOf(&e.edge)
		for _, x := range e.edge.Exports {
			ended := e.gone || x.Retired || d != nil && !admits(d, at, now)
			known := e.hasFilled(x.Target()) || wasOffered(&x) || plans(d, x.Target())
			if ended || !known {
				continue
			}
			if b := begin(s, x.Target()); b.Began.Equal(now) {
				x.Ledger = new(own(&x))
				b.Adopt(&e.edge, &x)
			}
		}
	}
	for s, d := range bs.roster.byShop {
		for _, x := range plan.WithUnreduced(d.Exports) {
			if len(d.Former) > 0 && d.Revoked.IsZero() {
				begin(s, x.To)
			}
		}
	}
}

// wasOffered reports whether the hub has taken an offer of the export. For an edge without ledgers it can only guess.
func wasOffered(x *fleet.Export) bool { return x.Accepted || x.Ledger == nil && x.Error == "" }

func (bs *completenessLogs) find(s shop, stream string) *completeness.Log {
	list := bs.byShop[s]
	if i := slices.IndexFunc(list, func(b *completeness.Log) bool { return b.Stream == stream }); i >= 0 {
		return list[i]
	}
	return nil
}

// add returns the completeness log of a stream, and begins one if necessary.
func (bs *completenessLogs) add(s shop, stream string) *completeness.Log {
	b := bs.find(s, stream)
	if b == nil {
		b = &completeness.Log{Account: s.account, Stream: stream, Edge: s.name}
		bs.byShop[s] = append(bs.byShop[s], b)
		bs.store.written[b] = time.Time{}
	}
	return b
}

// all yields every completeness log.
func (bs *completenessLogs) all(yield func(*completeness.Log) bool) {
	for _, list := range bs.byShop {
		for _, b := range list {
			if !yield(b) {
				return
			}
		}
	}
}

// observe shows the completeness logs the links, while they still have the edges' own ledgers.
func (bs *completenessLogs) observe(now time.Time, links []fleet.Edge) {
	if !bs.tryOpen(now) {
		return
	}
	bs.mu.Lock()
	defer bs.mu.Unlock()
	bs.followPlans(now, links)
	bs.followLinks(links)
	for _, online := range [...]bool{false, true} { // a link that has ended precedes the present one
		for i := range links {
			if e := &links[i]; e.Online == online {
				bs.observeLink(now, e)
			}
		}
	}
}

func (bs *completenessLogs) observeLink(now time.Time, e *fleet.Edge) {
	s, d := bs.roster.shopOf(e)
	bs.admit(s, d, e)
	var asked time.Time
	if q := bs.links[idOf(e)]; q != nil {
		asked = q.asked
	}
	table := bs.t.timetable(s.name)
	for _, b := range bs.byShop[s] {
		if l := b.Line(e.ID); l != nil {
			b.Observe(now, l, e, asked)
			b.NoteArrivals(now, l, e, table.Calendar)
		}
	}
}

// admit gives a computer a line in the completeness log of each of its exports. d is nil if it has no invitation.
func (bs *completenessLogs) admit(s shop, d *registry.Device, e *fleet.Edge) {
	var joined time.Time
	if d != nil {
		joined = d.Joined
	}
	for i := range e.Exports {
		x := &e.Exports[i]
		room := len(bs.store.written) < maxLogs && len(bs.byShop[s]) < frame.MaxOffers
		known := bs.find(s, x.Target()) != nil
		invited := known && d != nil
		offered := wasOffered(x) && (known || room)
		if !x.Retired && (invited || offered) {
			bs.add(s, x.Target()).Admit(e.ID, joined)
		}
	}
}

// admitUnscanned begins the completeness logs of edges whose offer only a report has seen, because their link ended before the next
// scan. Their records would otherwise seem to precede the completeness logs. An invited edge has its completeness logs from its plan.
func (bs *completenessLogs) admitUnscanned(listed []fleet.Edge) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	for i := range listed {
		e := &listed[i]
		if len(bs.byShop[shop{idOf(e).account, e.Name}]) > 0 {
			continue
		}
		if s, d := bs.roster.shopOf(e); d == nil && e.Revoked.IsZero() {
			bs.admit(s, nil, e)
		}
	}
}

// dropWatermarks removes what only the completeness logs need. It would make each record of an edge differ from the last.
func dropWatermarks(links []fleet.Edge) {
	for i := range links {
		links[i].Watermarking = fleet.Watermarking{}
		for j := range links[i].Exports {
			x := &links[i].Exports[j]
			x.Watermark, x.Audit, x.Arrivals = fleet.Watermark{}, nil, fleet.Arrivals{}
		}
		for j := range links[i].Former {
			links[i].Former[j].Audit = nil
		}
	}
}

// update turns the observed answers into watermarks, and asks for the next. listed has the tracker's edges.
func (bs *completenessLogs) update(now time.Time, listed []fleet.Edge) {
	if bs.kept() {
		bs.admitUnscanned(listed)
		bs.judge(now, listed)
		bs.checkStreams(now)
		bs.dismiss(now)
		bs.mu.Lock()
		bs.rest(now.Truncate(watermarkEvery))
		bs.mu.Unlock()
		bs.ask(now, bs.watermarkDue)
	}
}

// describe adds to a report what the completeness logs say about its edges.
func (bs *completenessLogs) describe(edges []fleet.Edge) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	for i := range edges {
		e := &edges[i]
		s := shop{idOf(e).account, e.Name}
		for _, b := range bs.byShop[s] {
			summary := b.Summary()
			summary.SharedWith, summary.MaySignOff = bs.sharedWith(b), b.MaySignOff(e.ID)
			if summary.Alarm != nil && b.RepeatsAlarm(bs.byShop[s]) {
				summary.Alarm = nil
			}
			e.Completeness = append(e.Completeness, summary)
			d := bs.roster.byShop[s]
			successor := d != nil && d.Key == e.ID && len(d.Former) > 0
			if successor && b.Exact(d.Former) {
				dispelDoubt(e, b.Stream)
			}
		}
		if bs.settledBelow(s, e) {
			e.LostBelow.Heard = time.Time{}
		}
	}
}

// settledBelow reports whether the latest loss of a site's edges has had a gap, and no gap is open any more.
func (bs *completenessLogs) settledBelow(s shop, e *fleet.Edge) bool {
	heard := e.LostBelow.Heard
	open := func(c fleet.Completeness) bool { return c.OpenGaps > 0 }
	settled := func(b *completeness.Log) bool { return !b.SettledBelow().Before(heard) }
	return !heard.IsZero() && !slices.ContainsFunc(e.Completeness, open) && slices.ContainsFunc(bs.byShop[s], settled)
}

// sharedWith returns [fleet.Completeness.SharedWith].
func (bs *completenessLogs) sharedWith(b *completeness.Log) (name string) {
	for _, l := range b.Lines {
		for _, other := range bs.shared[lineID{l.Device, b.Stream}] {
			if other.Edge != b.Edge {
				name = max(name, other.Edge)
			}
		}
	}
	return name
}

// dispelDoubt makes the ledgers of a stream exact, after each replaced computer has accounted for its messages.
func dispelDoubt(e *fleet.Edge, stream string) {
	e.Exports = slices.Clone(e.Exports) // the tracker's entry shares the slice
	for i := range e.Exports {
		if x := &e.Exports[i]; x.Target() == stream && x.Ledger != nil {
			l := x.Counts()
			l.Lost[fleet.EdgeReplaced].Unknown = false
			x.SetLedger(l)
		}
	}
}
