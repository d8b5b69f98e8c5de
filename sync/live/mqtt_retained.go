package live

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/broker"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/protocol/wire"
	"petiole/sync/frame"
	"petiole/sync/session"
	"petiole/sync/window"
)

// The sender of an entry keeps the receiver's retained messages current. It offers the hashes of changed
// topics, the receiver says which it lacks, and the sender sends their present values. Each end has one
// request under way, on a bulk lane. The answers are notices. An offer waits at both ends for the
// entry's earlier live messages, because one of them would otherwise replace the newer value.
//
// At the start of a connection, the edge compares its retained messages with [knownTopics] to find what has
// changed. Then it sends a digest for each entry, in buckets, and the sender offers its topics in the buckets
// that differ. That repairs a restore or a purge. Going down, the edge clears the other topics of those
// buckets. Going up, it offers its latest clearings again. So a hub stores no list of an edge's topics.
//
//	mqtt_retained_send.go     the sender
//	mqtt_retained_budget.go   its pauses for the monthly budget
//	mqtt_retained_confirm.go  a hub's second look at what it has read
//	mqtt_retained_receive.go  the receiver

// The kinds of requests. Each begins with its kind and the entry's channel.
const (
	kindDigest  = 1 // from the edge: the version of its interest, and 8 bytes for each bucket. It has no answer
	kindOffer   = 2 // the entry's live messages so far; for each topic its subject, mode, hash, and version (down) or place (up)
	kindValues  = 3 // for some topics of the last offer their index, version, header and data
	kindScanned = 4 // from the hub: the buckets whose topics it has all offered. It has no answer
	kindCompare = 5 // from the edge: 8 bytes for each bucket of the values that it sends
)

// digestAgain is a bucket of kindScanned that asks for another digest, or for another comparison of an
// entry that goes up. An older edge ignores it.
const digestAgain = maxBuckets

// The modes of an offer.
const (
	modeAgain  = 0 // the value may have crossed before, so it gives way to a later change at the receiver
	modeNew    = 1
	modeMissed = 2 // subscribers and streams have missed the value, so they get it even if it equals the last one
	modeStore  = 3 // the receiver could not store the value; subscribers get it again only when that succeeds
	// modeExpiring is modeNew for a value with a Message Expiry, which its hash leaves out. An older end takes it for modeNew.
	modeExpiring = 4
	// modeRenew is never sent. The receiver has the value, and stores it again for its expiry.
	modeRenew = 5
)

// An answer has one of these bytes for each item of the request. A hub appends the place of each topic.
const (
	answerDone  = 'd' // the receiver has the value, or will never take it
	answerWant  = 'w'
	answerLater = 'l' // the sender must offer the topic again
	answerFull  = 'f' // likewise, with modeStore
)

const retainedTopic = "retained"

// Limits of requests.
const (
	maxOffer   = 256
	maxBuckets = 4096
	valuesSize = 256 << 10 // a request with values ends after this many bytes
)

// cleared is the hash and the version of a topic without a retained message.
const cleared = 0

// retainedSync is one end of that exchange, on one connection.
type retainedSync struct {
	l       *Link
	store   RetainedStore
	known   *knownTopics // nil at a hub
	cleared *clearings   // nil at an edge
	missed  *knownTopics // see missedScope
	wake    chan struct{}
	answers chan []byte
	rescan  atomic.Bool                 // see [Hub.rescanRetained]
	rights  atomic.Pointer[plan.Rights] // at a hub, those of the edge at the last step
	flushes chan chan struct{}
	flushed chan struct{}   // is closed after the current step; belongs to run
	out     *window.Lane    // belongs to run
	retry   <-chan struct{} // ends the pauses of flows; belongs to run

	// applying is held while a value is published, so that a live message comes before its check or after it.
	applying lifecycle.Lock

	mu      sync.Mutex
	flows   map[uint64]*retainedFlow // by channel; only run changes the map
	digests map[uint64][]byte        // at a hub, the digests that wait for their scan, by channel
	offered offered
	reading bool // the peer has opened its lane
}

// retainedFlow is the state for one entry. Its subjects are those of the edge.
type retainedFlow struct {
	*entry
	scope string // in knownTopics

	// These fields belong to run.
	watch   *broker.Subscription
	scanned bool   // at a hub: it has answered the last digest, and has not asked for another
	rescan  bool   // at a hub: it has yet to ask for another
	dropped uint64 // the entry's drops at the last look
	purged  int    // at an edge: the live values that were gone at their verification
	// firstScan is set at a hub's node until [retainedSync.confirmScan] has checked it.
	firstScan *firstScan
	// unconfirmed has, at a hub, the topics that were offered soon after a change; see [retainedSync.confirm].
	unconfirmed map[string]offeredVersion
	retry       <-chan struct{} // set while the monthly budget pauses the flow
	pausedUntil time.Time

	// Guarded by retainedSync.mu.
	changed map[string]change   // at the sender
	resend  bool                // at an edge: the hub has asked for another digest
	urgent  bool                // run will look at changed within offerAfter
	buckets int                 // at an edge that waits for the hub's scan: the size of its digest
	unseen  map[string]crossing // then also the known topics that the hub has not mentioned since
}

func newRetainedSync(l *Link, store RetainedStore, cleared *clearings) *retainedSync {
	var known *knownTopics
	if e := l.mqtt.absence.edge; e != nil {
		known = e.known
	}
	return &retainedSync{
		l: l, store: store, known: known, cleared: cleared, missed: l.mqtt.absence.missed,
		wake: make(chan struct{}, 1), answers: make(chan []byte, 1), flushes: make(chan chan struct{}),
		flows: map[uint64]*retainedFlow{}, digests: map[uint64][]byte{},
	}
}

func (r *retainedSync) service() session.Service {
	return session.Service{
		Feature: frame.FeatureRetained,
		Lanes:   map[frame.Type]session.LaneHandler{frame.TypeRetained: r.read},
		Notices: map[string]func([]byte){retainedTopic: func(data []byte) {
			select {
			case r.answers <- append([]byte{}, data...):
			default: // no request waits for it
			}
		}},
		Start: func() {
			if id := r.l.id; id != nil {
				r.rights.Store(id.Rights())
			}
			r.l.s.Go(r.run)
		},
		Closed: func() { r.save(true) },
	}
}

func (r *retainedSync) wakeUp() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// flush offers the changes that would wait, and returns when the peer has them or ctx ends. r may be nil.
func (r *retainedSync) flush(ctx context.Context) {
	if r == nil || !r.l.s.Has(frame.FeatureRetained) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, flushRetained)
	defer cancel()
	done := make(chan struct{})
	select {
	case r.flushes <- done:
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// verifyNow ends the wait of the values that have crossed live. It reports whether any topic waits.
func (r *retainedSync) verifyNow() (waiting bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range r.flows {
		for topic, c := range f.changed {
			c.due = time.Now()
			f.changed[topic], waiting = c, true
		}
	}
	return waiting
}

// SettleRetained records which retained values the hub has. Call it before a backup: after a restore, the others
// pass for new ones, and replace what the hub has got since.
func (e *Edge) SettleRetained(ctx context.Context) error {
	var away error
	if l := e.Link(); l != nil && l.mqtt.retained != nil && !l.Away() {
		l.mqtt.retained.verifyNow()
		l.mqtt.retained.flush(ctx)
	} else if e.sendsRetained() {
		away = errors.New("the link is down")
	}
	return errors.Join(away, e.known.save(true))
}

// VerifyRetained offers the values that have crossed live. Call it before a stop: the next start would take them
// for new ones, and undo what the hub has changed since.
func (e *Edge) VerifyRetained(ctx context.Context) {
	if l := e.Link(); l != nil && l.mqtt.retained != nil && !l.Away() && l.mqtt.retained.verifyNow() {
		l.mqtt.retained.flush(ctx)
	}
}

// sendsRetained reports whether an entry takes retained messages to the hub.
func (e *Edge) sendsRetained() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.o.Retained != nil && e.settings != nil && slices.ContainsFunc(e.settings.Live, func(l plan.Live) bool { return l.IsUp() && !l.NoRetain })
}

// flushRetained limits the wait of flush, because exports may keep the line busy.
const flushRetained = 2 * time.Second

func (r *retainedSync) save(all bool) {
	if err := r.known.save(all); err != nil {
		r.l.log.Warn("the list of retained topics that have crossed the link is not saved yet", "err", err)
	}
}

// retryRetained is the pause after a failure to read or store retained messages.
const retryRetained = 10 * time.Second

// run sends this end's requests, until the session ends.
func (r *retainedSync) run() error {
	ctx := r.l.s.Context()
	defer r.setFlows(&noEntries)
	defer r.noteRepeats()
	if h := r.l.hub; h != nil {
		h.fetchOwed(r.l)
	}
	var retry <-chan time.Time
	for failed := false; ; {
		select {
		case <-r.wake:
		case <-retry:
		case <-r.retry:
		case r.flushed = <-r.flushes:
		case <-ctx.Done():
			return nil
		}
		if !r.l.s.Has(frame.FeatureRetained) {
			continue
		}
		r.setFlows(r.l.table())
		next, err := r.step()
		if r.flushed != nil {
			close(r.flushed)
			r.flushed = nil
		}
		if ctx.Err() != nil {
			return nil
		}
		if err != nil && !failed {
			r.l.log.Warn("retained MQTT messages do not cross the link yet", "err", err)
		}
		if failed, retry = err != nil, nil; failed {
			next = time.Now().Add(retryRetained)
		}
		if r.save(false); !next.IsZero() {
			retry = time.After(time.Until(next))
		}
	}
}

// noteRepeats gives the next repeat of each value a new version, because the link has ended. The peer may have
// cleared or replaced the value, and must then get it again.
func (r *retainedSync) noteRepeats() {
	if !slices.ContainsFunc(r.inOrder(), func(f *retainedFlow) bool { return f.Outbound }) {
		return
	}
	fence := func() { _, _ = r.store.ReadRetained(r.l.account.Name(), mqttsession.RetainedQuery{Fence: true}) } // a stream that starts does the same
	if h := r.l.hub; h == nil {
		fence()
	} else if !h.stopped.Load() {
		go fence() // it may wait for another node
	}
}

// setFlows makes the flows match the active entries.
func (r *retainedSync) setFlows(t *table) {
	active := map[uint64]*entry{}
	for _, e := range t.outbound {
		active[e.Channel] = e
	}
	for channel, e := range t.inbound {
		active[channel] = e
	}
	next := map[uint64]*retainedFlow{}
	for channel, e := range active {
		if f := r.flows[channel]; f != nil {
			next[channel] = f
		} else if !e.NoRetain {
			next[channel] = r.newFlow(e)
		}
		r.watchReceiver(e) // each time, because the mappings may have changed
	}
	r.mu.Lock()
	old := r.flows
	r.flows = next
	r.mu.Unlock()
	for channel, f := range old {
		if next[channel] == nil && f.watch != nil {
			f.watch.Close()
		}
	}
}

func (r *retainedSync) newFlow(e *entry) *retainedFlow {
	f := &retainedFlow{entry: e, changed: map[string]change{}, unconfirmed: map[string]offeredVersion{}}
	if r.known != nil {
		f.scope = scopeOf(r.l.account.Name(), r.l.s.Welcome().Account, e)
	}
	return f
}

// watchReceiver watches what this end's clients do to the topics that it receives.
func (r *retainedSync) watchReceiver(e *entry) {
	switch {
	case e.Outbound || e.NoRetain:
	case r.known != nil:
		r.l.mqtt.absence.edge.watchLocal(r.l.account, e.Live)
	default:
		r.cleared.watch(r.l.account, e.LocalPrefix+e.Subject())
	}
}

func (r *retainedSync) flow(channel uint64) *retainedFlow {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.flows[channel]
}

// maxGone limits the topics in the goneScope of an entry.
const maxGone = 4096

// goneScope has the topics that an edge has cleared at the hub. A restore there may bring their values back.
func (f *retainedFlow) goneScope() string { return "gone:" + f.scope }

func (f *retainedFlow) covers(subject string) bool { return plan.Matches(f.Subject(), subject) }

// each calls fn for the retained messages on the given subjects of this end, which may have wildcards.
func (r *retainedSync) each(subjects []string, fn func(m *mqttsession.RetainedMessage) error) error {
	for q := (&mqttsession.RetainedQuery{Subjects: subjects, Max: maxOffer}); q != nil && len(subjects) > 0; {
		page, err := r.store.ReadRetained(r.l.account.Name(), *q)
		if err != nil {
			return fmt.Errorf("read retained messages: %w", err)
		}
		for i := range page.Messages {
			if err := fn(&page.Messages[i]); err != nil {
				return err
			}
		}
		q = page.Next
	}
	return nil
}

// isFromHub reports whether an edge's value has come down. Such a value never goes up again.
func (r *retainedSync) isFromHub(m *mqttsession.RetainedMessage) bool {
	_, marked := wire.HeaderValue(m.Header, broker.HeaderFromHub)
	return marked && r.known != nil
}

// hashOf identifies a value at both ends. It leaves out the expiry, which shrinks on the way, the marks of its
// origin, and the headers that are not stored.
func hashOf(m *mqttsession.Message) uint64 {
	if len(m.Data) == 0 {
		return cleared
	}
	h := sha256.New()
	h.Write(wire.WithoutHeaders(nil, m.Header, func(key []byte) bool {
		switch string(key) {
		case mqttsession.HeaderExpiry, broker.HeaderFromHub, broker.HeaderUntrusted:
			return true
		}
		return bytes.HasPrefix(key, []byte("Nats-"))
	}))
	h.Write(m.Data)
	return binary.BigEndian.Uint64(h.Sum(nil)) | 1
}

func expires(m *mqttsession.Message) bool {
	_, ok := wire.HeaderValue(m.Header, mqttsession.HeaderExpiry)
	return ok
}

// versionOf identifies one publication of a value at its sender.
func versionOf(m *mqttsession.RetainedMessage) uint64 { return hashOf(&m.Message) + m.Place<<1 }

// remainingHeader returns the header of m with what is left of its expiry.
func remainingHeader(m *mqttsession.RetainedMessage) []byte {
	value, _ := wire.HeaderValue(m.Header, mqttsession.HeaderExpiry)
	seconds, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil {
		return m.Header
	}
	return wire.ReplaceHeader(nil, m.Header, mqttsession.HeaderExpiry, strconv.FormatInt(max(seconds-int64(m.Waited/time.Second), 1), 10))
}

// bucketOf returns the bucket of a topic among n, and the topic's share of that bucket's digest.
func bucketOf(subject string, version uint64, n int) (bucket int, share uint64) {
	sum := sha256.Sum256([]byte(subject))
	mixed := sha256.Sum256(binary.BigEndian.AppendUint64(sum[:], version))
	return int(binary.BigEndian.Uint32(sum[:]) % uint32(n)), binary.BigEndian.Uint64(mixed[:])
}

// bucketsFor returns the number of buckets for a digest of n topics.
func bucketsFor(n int) int { return min(n/8+1, maxBuckets) }

// digestOf returns the digest of some topics and their versions, in n buckets.
func digestOf(topics map[string]uint64, n int) []byte {
	digest := make([]byte, 8*n)
	for subject, version := range topics {
		bucket, share := bucketOf(subject, version, n)
		at := digest[8*bucket:]
		binary.BigEndian.PutUint64(at, binary.BigEndian.Uint64(at)+share)
	}
	return digest
}

func appendField[T string | []byte](dst []byte, field T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(field))), field...)
}
