// Package tracker tracks the health of every edge that has ever connected to a hub. For an offline
// edge it keeps the last known state. The data is stored in a key-value bucket that only the hub
// writes. Clients may read and watch it like any other bucket.
package tracker

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/hours"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
)

// Options configure a Tracker.
type Options struct {
	Engine *jetstream.Engine
	Hub    func() fleet.Hub // describes the hub itself
	// Links describes the edges that are connected, and the last state of links that have ended. It
	// repeats those until the tracker has passed them to Saved, which may be nil.
	Links func(now time.Time) []fleet.Edge
	Saved func([]fleet.Link)
	// Refused returns the reason why the edge with this device key is being refused, or "". The
	// function may be nil.
	Refused func(device string) string
	// Orphaned reports whether the cluster node at which an edge was last seen has stopped or
	// restarted since. It is nil on a single hub.
	Orphaned func(*fleet.Edge) bool
	// Elsewhere reports whether an edge is connected to another cluster. It may be nil.
	Elsewhere func(account, device string) bool
	// Devices returns the invited edges. It may be nil.
	Devices func() []*registry.Device
	// Profiles returns the labels and pauses, by name. It may be nil.
	Profiles func() map[string]fleet.Profile
	// Calendar returns an edge's opening hours, or nil. The function may be nil.
	Calendar func(name string) *hours.Calendar
	// Created returns the creation time of a stream of the hub, or zero if it does not exist. If
	// Created is nil, the tracker asks Engine.
	Created func(account, stream string) time.Time
	// RemoteCreated is Created for a stream of another cluster. Its time may be unknown, and then is zero. It must
	// not block, and is nil on a single hub.
	RemoteCreated func(account, stream string) (_ time.Time, exists bool)
	// Shares is [Shares] for all streams of the hub. If it is nil, the tracker asks Engine.
	Shares func([]Sender) []Share
	// RemoteShares is Shares for streams that this cluster lacks. A share is empty if no other cluster has
	// the stream, and is omitted if that cluster does not respond. It is nil on a single hub.
	RemoteShares func([]Sender) []Share
	// Count is [Count] for all streams of the hub. If it is nil, the tracker asks Engine.
	Count func([]Position) []Backlog
	// Measure is [Measure] for all streams of the hub. If it is nil, the tracker asks Engine.
	Measure func([]fleet.Stream) []fleet.Stream
	// NotifyDamage sends a notice to an edge, and reports whether the edge is connected. It may be nil.
	NotifyDamage func(fleet.DamageNotice) bool
	// NotifyUse does the same for the count of a monthly budget.
	NotifyUse func(fleet.UseNotice) bool
	// NotifyAcks does the same for acknowledged events.
	NotifyAcks func(fleet.AckNotice) bool
	// NotifyClients does the same for the known clients of a replaced computer.
	NotifyClients func(fleet.ClientsNotice) bool
	// RecordEvent counts an event of the hub. It must not block, and may be nil.
	RecordEvent func(health.Condition)
	// Buckets persists the tracker's data. If it is nil, the tracker uses the streams of Engine.
	Buckets Buckets
	// Completeness is nil if the tracker keeps none.
	Completeness *CompletenessOptions
	// Started is when the hub began to accept edges. Zero means now.
	Started time.Time
	Log     *slog.Logger
}

const (
	// scanInterval is how often the tracker checks a small fleet for changes to persist.
	scanInterval = 2 * time.Second
	// heartbeatInterval is how often the hub records that it is running.
	heartbeatInterval = time.Minute
	// maxEdges limits the number of tracked edges. A limit is needed because any number of devices
	// can connect with the same login. The edges that have been offline longest are evicted first.
	maxEdges = 20_000
	// writeRate (bytes per second) and writeBurst (bytes) limit the writes to the buckets. When all
	// edges change at once, the bucket lags some minutes behind the hub's own report.
	writeRate, writeBurst = 12 << 10, 512 << 10
)

// id identifies an edge. The same device key may be used in two accounts.
type id struct{ account, device string }

func idOf(e *fleet.Edge) id { return id{cmp.Or(e.Account, accounts.Global), e.ID} }

// objectOf returns the object of an event about the edge, under its present name.
func objectOf(e *fleet.Edge, name string) health.Object {
	return health.Object{Type: "edge", Account: e.Account, Name: name}
}

// Tracker holds the last known state of a hub's edges. It is safe for concurrent use.
type Tracker struct {
	o       Options
	log     *slog.Logger
	started time.Time
	budget  *rate.Limiter
	cancel  context.CancelFunc
	done    chan struct{}
	calls   chan func() // run on the tracker's goroutine, so that no write follows its end
	logs    *completenessLogs
	scans   scanSchedule

	writing       sync.Mutex           // held while the key-value buckets are written
	failed        map[string]time.Time // when a write error was last logged, by account
	refused       bool                 // a key-value bucket has refused a write since the last flush
	lastHeartbeat time.Time            // when the last heartbeat was written
	nextCount     time.Time            // the earliest time at which to count what imports lack
	sentDamage    notices[fleet.DamageNotice]
	sentAcks      notices[fleet.AckNotice]
	sentClients   notices[fleet.ClientsNotice]
	sentUse       notices[fleet.UseNotice]

	mu      sync.Mutex // guards the fields below; never held during I/O
	stopped time.Time  // when the hub was last known to be running before this start
	edges   map[id]*entry
	damaged map[fleet.Stream]fleet.Stream // the measured streams, by streamKey
	saved   []fleet.Link                  // the ended links of the latest poll that the tracker no longer needs
	unsaved map[string]outage             // the buckets that take no writes, by label
	curve   fleet.Curve                   // the history of the number of silent or lagging edges
}

// Open reads the buckets, and returns a tracker that updates them until Close.
func Open(o Options) *Tracker {
	t := newTracker(o, time.Now())
	ctx, cancel := context.WithCancel(context.Background())
	t.cancel = cancel
	go func() {
		defer close(t.done)
		t.measureDamage()
		t.measureShares(time.Now())
		tick := time.NewTicker(scanInterval)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case now := <-tick.C:
				if t.scans.tick(now, t.size()) {
					t.scan(now, minWriteInterval)
				}
			case call := <-t.calls:
				call()
			}
		}
	}()
	return t
}

// size returns the number of edges.
func (t *Tracker) size() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.edges)
}

func newTracker(o Options, now time.Time) *Tracker {
	t := &Tracker{
		o: o, log: o.Log, started: now, done: make(chan struct{}), calls: make(chan func()),
		budget: rate.NewLimiter(writeRate, writeBurst),
		failed: map[string]time.Time{}, unsaved: map[string]outage{},
		edges: map[id]*entry{}, damaged: map[fleet.Stream]fleet.Stream{},
	}
	if t.log == nil {
		t.log = slog.New(slog.DiscardHandler)
	}
	if o.RecordEvent == nil {
		t.o.RecordEvent = func(health.Condition) {}
	}
	if o.Buckets == nil {
		t.o.Buckets = localBuckets{o.Engine, Stream, map[string]*jetstream.Stream{}}
	}
	if o.Count == nil {
		t.o.Count = func(list []Position) []Backlog { return Count(o.Engine, list) }
	}
	if o.Measure == nil {
		t.o.Measure = func(list []fleet.Stream) []fleet.Stream { return Measure(o.Engine, list) }
	}
	if o.Shares == nil {
		t.o.Shares = func(list []Sender) []Share { return Shares(o.Engine, list) }
	}
	t.load()
	t.logs = newCompletenessLogs(t, now)
	if !o.Started.IsZero() {
		t.started = o.Started
	}
	if t.stopped.After(t.started) { // another node has run the tracker since this one started, so the hub as a whole was not down
		t.stopped = time.Time{}
	}
	return t
}

// do runs a function on the tracker's goroutine.
func (t *Tracker) do(f func()) error {
	done := make(chan struct{})
	select {
	case t.calls <- func() { defer close(done); f() }:
		<-done
		return nil
	case <-t.done:
		return registry.ErrClosed
	}
}

// Peek reads the key-value buckets and returns a report on the edges' health, without writing
// anything.
func Peek(o Options) fleet.Report { return newTracker(o, time.Now()).Report() }

// Abandon stops the tracker without a final write. Call it when another node has taken over.
func (t *Tracker) Abandon() {
	t.cancel()
	<-t.done
}

// Close stops the tracker, and persists the edges' current state.
func (t *Tracker) Close() {
	t.Abandon()
	t.flush(time.Now())
}

// flush writes all pending changes to the key-value buckets. A bucket that a client has written to
// takes three rounds: the first deletes the bucket, the second finds it gone, and the third fills
// the new one.
func (t *Tracker) flush(now time.Time) {
	for range 3 {
		t.scan(now, 0)
		t.writing.Lock()
		t.writeHeartbeat(now)
		again := t.refused
		t.refused = false
		t.writing.Unlock()
		if !again {
			return
		}
	}
}

// Report returns the health of all edges, the worst first.
func (t *Tracker) Report() fleet.Report {
	r := t.report(time.Now())
	t.mu.Lock()
	defer t.mu.Unlock()
	r.Hub.History = t.curve.Values()
	for i := range r.Edges {
		if e := t.edges[idOf(&r.Edges[i])]; e != nil {
			r.Edges[i].History = e.curve.Values()
		}
	}
	return r
}

// report is like Report, but leaves out the backlog histories.
func (t *Tracker) report(now time.Time) fleet.Report { return t.reportOn(now, t.o.Links(now)) }

// reportOn is report for the result of [Options.Links], which it changes.
func (t *Tracker) reportOn(now time.Time, links []fleet.Edge) fleet.Report {
	r := fleet.Report{Time: now, Hub: t.o.Hub()}
	dropWatermarks(links)
	invited, replaced := t.devices(now)
	joined := sync.OnceValue(func() map[string]standing { return joinedByKey(invited, replaced) }) // few fleets need it
	t.mu.Lock()
	t.observe(now, links, replaced)
	r.Unsaved = t.unsavedAdvice()
	t.noteBeginnings(now, invited)
	t.inheritReplaced(now, invited, replaced, t.countLeftovers(now, replaced))
	t.separateCollected(now, invited)
	t.reportOverlaps(now, invited)
	t.reportHandovers(now, invited)
	t.forgetVisitors(invited)
	r.Hub.Started, r.Hub.Stopped = t.started, t.stopped
	r.Edges = t.remembered()
	t.chargeDamage(r.Edges)
	t.excuseRefills(now, r.Edges)
	t.excuseWithdrawn(now, r.Edges, invited)
	t.mu.Unlock()
	for i := range r.Edges {
		e := &r.Edges[i]
		s, here := invited[idOf(e)]
		e.Revoked, e.Expect, e.Collects = s.revokedAt(e), s.expect, s.collects
		t.followTimetable(now, e)
		if !here {
			e.Revoked = leftAccount(e, joined()[e.ID])
		}
		e.Moved = !here && !e.Revoked.IsZero()
		e.Orphaned = !e.Online && t.o.Orphaned != nil && t.o.Orphaned(e)
		if !e.Online && t.o.Refused != nil {
			e.Refused = t.o.Refused(e.ID)
		}
	}
	t.logs.describe(r.Edges)
	r.Judge()
	return r
}

// observe records the state of the links, and marks the edges without one as offline.
func (t *Tracker) observe(now time.Time, links []fleet.Edge, replaced []replacement) {
	online := make(map[id]*fleet.Edge, len(links))
	for i := range links {
		if e := &links[i]; e.Online {
			online[idOf(e)] = e
		}
	}
	t.observeEnded(now, links, online, replaced)
	for i := range links {
		if e := &links[i]; e.Online {
			t.entryOf(e).observe(now, e)
		}
	}
	for id, e := range t.edges {
		if e.edge.Online && online[id] == nil {
			e.edge.Online = false
			e.doubtLive()
		}
	}
}

// entryOf returns the entry of an edge, and creates it if necessary.
func (t *Tracker) entryOf(e *fleet.Edge) *entry {
	if t.edges[idOf(e)] == nil {
		t.evictIfFull()
		t.edges[idOf(e)] = &entry{}
	}
	return t.edges[idOf(e)]
}

// evictIfFull drops the edge that has been offline longest, if maxEdges is reached.
func (t *Tracker) evictIfFull() {
	if len(t.edges) < maxEdges {
		return
	}
	var oldest *entry
	var at id
	for id, e := range t.edges {
		if !e.edge.Online && (oldest == nil || e.edge.Seen.Before(oldest.edge.Seen)) {
			oldest, at = e, id
		}
	}
	delete(t.edges, at)
}

// standing is what the registry says about an invited edge.
type standing struct {
	revoked time.Time // zero if it is not revoked
	expect  map[string]plan.Expect
	imports []plan.Import
	id      id
	joined  time.Time

	replaces  bool        // the edge has had another device
	collects  string      // the key of its old device, while that is collected
	collected *collection // nil unless only a collection admits the device
}

// devices returns the standing of each invited edge, and which devices have replaced which.
// A replaced edge stays listed until its successor has connected, so that a
// site never drops out of the list.
func (t *Tracker) devices(now time.Time) (invited map[id]standing, replaced []replacement) {
	if t.o.Devices == nil {
		return nil, nil
	}
	list := t.o.Devices()
	invited = make(map[id]standing, len(list))
	for _, d := range list {
		next := id{cmp.Or(d.Account, accounts.Global), d.Key}
		invited[next] = standing{
			revoked: d.Revoked, expect: d.Expect, imports: d.Imports,
			id: next, joined: d.Joined, replaces: len(d.Former) > 0,
		}
		if d.Collecting(now) {
			old := collectedStanding(d, next)
			invited[old.id] = old
			if old.id != next {
				s := invited[next]
				s.collects = old.id.device
				invited[next] = s
			}
		}
		for _, key := range d.Former {
			replaced = append(replaced, replacement{id{next.account, key}, next})
		}
	}
	return invited, slices.DeleteFunc(replaced, func(r replacement) bool { _, current := invited[r.former]; return current })
}

// joinedByKey returns the standing of the invited edge that has each device key, or has replaced it.
func joinedByKey(invited map[id]standing, replaced []replacement) map[string]standing {
	byKey := make(map[string]standing, len(invited))
	for _, r := range replaced {
		byKey[r.former.device] = invited[r.next]
	}
	for at, s := range invited {
		byKey[at.device] = s
	}
	return byKey
}

// leftAccount returns when an edge has joined another account, or zero. Its row here is then closed,
// unless a backlog was left on replaced hardware: no other row would show that.
func leftAccount(e *fleet.Edge, now standing) time.Time {
	stranded := now.id.device != e.ID && e.Unsent() > 0
	if e.Online || stranded || now.id.account == idOf(e).account || e.Connected.After(now.joined) {
		return time.Time{}
	}
	return now.joined
}

// key returns the key of an edge's record in the bucket. It consists of the edge's name and its
// public device key. So the filter "store-42.*" matches the edge even after its hardware is
// replaced.
func key(e *fleet.Edge) string { return strings.TrimPrefix(tokens(e.Name)+"."+e.ID, ".") }

// tokens converts an edge's name into dot-separated tokens that are valid in a key of a key-value
// bucket.
func tokens(name string) string {
	name = strings.Map(func(r rune) rune {
		letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z'
		digit := r >= '0' && r <= '9'
		if letter || digit || strings.ContainsRune("-_=/.", r) {
			return r
		}
		return '_'
	}, name)
	return strings.Join(strings.FieldsFunc(name, func(r rune) bool { return r == '.' }), ".")
}
