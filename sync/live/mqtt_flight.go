package live

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"petiole/internal/broker"
	"petiole/storage/metadb"
	"petiole/storage/vfs"
	"petiole/sync/carrier"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
)

// The count of what a connection has lost needs the memory of both ends; see losses.go. So a sender marks on its disk
// that acknowledged MQTT messages are in flight. If it finds the mark at a start, or the peer has forgotten the
// connection, it reports that messages may have been lost.

const flightKey = "in-flight" // in metaBucket

const (
	// landAfter is how long a peer that answers needs at most to get a message that has left the queue.
	landAfter = 10 * time.Second
	// unmarkEvery is the least time between two removals of the mark, which spares the flash.
	unmarkEvery = time.Minute
)

// flights keeps the mark of one program. Its methods do not block, except for flush.
type flights struct {
	meta   traffic.Meta // may be nil
	unsure func()       // may be nil

	saving sync.Mutex // orders the writes; taken before mu

	mu       sync.Mutex // is taken last
	open     int
	marked   bool
	unmarked time.Time
	timer    *time.Timer
}

// flight stands for the acknowledged messages of a connection or a hold, until they have arrived or are counted.
type flight struct {
	all  *flights
	last time.Time // when the link took the latest one; guarded by Link.mu
	once sync.Once
}

// restore reports the mark of the last run.
func (fs *flights) restore(meta traffic.Meta, unsure func()) {
	if fs.meta, fs.unsure = meta, unsure; meta == nil {
		return
	}
	_ = meta.ForEach(metaBucket, flightKey, func(string, []byte) error { // the callers log a damaged database
		fs.marked = true
		return nil
	})
	if fs.marked {
		fs.report()
		fs.mu.Lock()
		defer fs.mu.Unlock()
		fs.saveAfter(time.Second) // after the report is on disk
	}
}

func (fs *flights) report() {
	if fs.unsure != nil {
		fs.unsure()
	}
}

func (fs *flights) begin() *flight {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.open++; !fs.marked {
		fs.saveAfter(0)
	}
	return &flight{all: fs}
}

// end takes effect once. known says that each message has arrived or is counted. f may be nil.
func (f *flight) end(known bool) {
	if f == nil {
		return
	}
	f.once.Do(func() {
		fs := f.all
		if !known {
			fs.report()
		}
		fs.mu.Lock()
		defer fs.mu.Unlock()
		if fs.open--; fs.open == 0 {
			fs.saveAfter(max(time.Until(fs.unmarked.Add(unmarkEvery)), time.Second))
		}
	})
}

// saveAfter schedules a flush. The caller holds fs.mu.
func (fs *flights) saveAfter(delay time.Duration) {
	if fs.timer != nil {
		fs.timer.Reset(delay)
	} else if fs.meta != nil {
		fs.timer = time.AfterFunc(delay, fs.flush)
	}
}

// flush makes the mark say whether a flight is open.
func (fs *flights) flush() {
	fs.saving.Lock()
	defer fs.saving.Unlock()
	fs.mu.Lock()
	was, is := fs.marked, fs.open > 0
	if fs.marked = is; was && !is {
		fs.unmarked = time.Now()
	}
	fs.mu.Unlock()
	if was == is || fs.meta == nil {
		return
	}
	kv := metadb.KV{Key: flightKey}
	if is {
		kv.Value = []byte{1}
	}
	err := fs.meta.Put(metaBucket, kv)
	if err == nil {
		return
	}
	if is && vfs.IsNoSpace(err) { // a crash would leave no trace of these messages
		fs.report()
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.marked = was // the next flight tries again
}

func (l *Link) flights() *flights {
	if l.hub != nil {
		return &l.hub.flights
	}
	return &l.edge.flights
}

// noteQueued opens the link's flight for a message that it has queued. The caller holds l.mu.
func (l *Link) noteQueued(m *broker.LeafMsg, r *traffic.Route, now time.Time) {
	if !traffic.IsPromised(m, r) {
		return
	}
	if l.mqtt.flight == nil {
		l.mqtt.flight = l.flights().begin()
		time.AfterFunc(landAfter, l.watchFlight)
	}
	l.mqtt.flight.last = now
}

// watchFlight ends the flight when the peer has had the time to get all its messages.
func (l *Link) watchFlight() {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.mqtt.flight
	if f == nil || l.s.Context().Err() != nil {
		return
	}
	if slices.ContainsFunc(l.lanes[:], func(ln *lane) bool { return ln != nil && ln.writing && time.Since(ln.moved) > time.Second }) || l.presence.pingedAt > 0 {
		f.last = time.Now()
	}
	if left := time.Until(f.last.Add(landAfter)); left > 0 {
		time.AfterFunc(left, l.watchFlight)
		return
	}
	f.end(true)
	l.mqtt.flight = nil
}

// land ends the flight of a link whose messages have all arrived.
func (l *Link) land() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mqtt.flight.end(true)
	l.mqtt.flight = nil
}

// confirmArrival tells the peer that this end, which is about to stop, has got all its messages.
func (l *Link) confirmArrival(ctx context.Context) {
	l.work.Lock()
	drained := l.drained
	l.work.Unlock()
	if drained {
		request, _ := json.Marshal(farewell{Sent: l.sent.Load(), Arrived: true}) // cannot fail: only plain values
		_, _ = l.s.Request(ctx, stopTopic, request)                              // the peer otherwise reports a doubt
	}
}

// openFlight returns the flight of a connection that has ended, unless its fate is known. The caller holds l.work
// and l.mu.
func (l *Link) openFlight() *flight {
	f := l.mqtt.flight
	l.mqtt.flight = nil
	known := l.drained || len(l.mqtt.acked) == 0
	if !l.s.Has(frame.FeatureLiveChanges) { // an older peer never says what it has got
		l.presence.observe(l.s.Arrivals())
		orderly := l.stopping.Load() || frame.CodeOf(carrier.Explain(context.Cause(l.s.Context()), "", 0)) == frame.CodeShutdown
		f.end(known || orderly && !l.presence.due)
		return nil
	}
	if known || f == nil {
		f.end(true)
		return nil
	}
	time.AfterFunc(keepPast, func() { f.end(false) })
	return f
}
