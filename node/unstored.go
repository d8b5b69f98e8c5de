package node

import (
	"cmp"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/subject"
	"petiole/internal/fleet/unstored"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/storage"
	"petiole/storage/metadb"
)

// unstoredKey is the place of the list in mqttBucket.
const unstoredKey = "unstored"

// unstoredList keeps the node's [unstored.List] across restarts. A node without a store has none.
type unstoredList struct {
	meta   *metadb.DB
	log    *slog.Logger
	writes *broker.Barrier // runs save

	mu       sync.Mutex
	list     *unstored.List
	dirty    bool
	awaited  int         // the writes for which acknowledgements must wait
	settling *time.Timer // set while a crash would extend entries of dropped messages
}

func openUnstored(meta *metadb.DB, log *slog.Logger) *unstoredList {
	var stored unstored.Record
	doc, err := meta.Get(mqttBucket, unstoredKey)
	if err == nil {
		err = json.Unmarshal(doc, &stored)
	}
	if err != nil && !errors.Is(err, storage.ErrNotFound) {
		log.Warn("the list of messages that were not stored cannot be read, so an export that starts late gets a gap", "err", err)
		stored = unstored.Record{Flagged: time.Unix(0, 0)}
	}
	u := &unstoredList{meta: meta, log: log, list: unstored.Open(stored, time.Now())}
	u.writes = broker.NewBarrier(u.save)
	if crashed := len(stored.Active) > 0 || !stored.Flagged.IsZero(); crashed { // or else the next crash would count it again
		u.dirty = true
		u.writes.Then(func(error) {})
	}
	return u
}

// add counts messages; see [petiole/internal/mqtt.Options.Unstored].
func (u *unstoredList) add(e unstored.Entry, saved func()) (wait bool) {
	e.Account = displayAccount(e.Account)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.dirty = true
	if u.list.Add(e) {
		u.awaited++
		u.writes.Then(func(error) {
			u.mu.Lock()
			defer u.mu.Unlock()
			u.awaited--
		})
	}
	if e.Dropped() && u.settling == nil {
		u.settling = time.AfterFunc(unstored.SettleAfter, u.settle)
	}
	if u.awaited == 0 || !e.Acknowledged || saved == nil {
		return false
	}
	u.writes.Then(func(error) { saved() }) // a full disk must not stop messages that need no storage
	return true
}

func (u *unstoredList) settle() {
	u.mu.Lock()
	defer u.mu.Unlock()
	save, more := u.list.Settle(time.Now())
	if save {
		u.dirty = true
		u.writes.Then(func(error) {})
	}
	if more {
		u.settling.Reset(unstored.SettleAfter)
	} else {
		u.settling = nil
	}
}

// save writes the list if it has changed.
func (u *unstoredList) save() error {
	u.mu.Lock()
	record, dirty := u.list.Record(time.Now()), u.dirty
	u.dirty = false
	u.mu.Unlock()
	if !dirty {
		return nil
	}
	doc, _ := json.Marshal(record) // cannot fail: the times are the present, or come from JSON
	err := u.meta.Put(mqttBucket, metadb.KV{Key: unstoredKey, Value: doc})
	if err != nil && !errors.Is(err, storage.ErrClosed) {
		u.log.Warn("the list of messages that were not stored is not saved, and a crash would lose it; free disk space", "err", err)
		u.mu.Lock()
		u.dirty = true
		u.mu.Unlock()
	}
	return err
}

// close saves the list. The node must acknowledge nothing any more.
func (u *unstoredList) close() {
	u.mu.Lock()
	u.dirty = u.list.Stop() || u.dirty
	u.mu.Unlock()
	done := make(chan struct{})
	u.writes.Then(func(error) { close(done) })
	<-done
}

// Unstored returns the subjects whose messages this node has acknowledged, or was asked to store, and does not have.
func (n *Node) Unstored() []unstored.Entry {
	u := n.unstored
	if u == nil {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.list.Record(time.Now()).Entries
}

// noteUnanswered is [broker.Options.Unanswered]. Only an ID tells a message for a stream from any other request.
func (n *Node) noteUnanswered(c *broker.ClientInfo, m *wire.Event) {
	if _, hasID := wire.HeaderValue(m.Header, stream.HeaderMsgID); !hasID || n.unstored == nil || !subject.ValidPublished(m.Subject) {
		return
	}
	key := unstored.Key{Account: c.Account, Subject: string(m.Subject), Cause: unstored.NoResponders}
	n.unstored.add(unstored.One(key, cmp.Or(c.Name, c.IP), time.Now()), nil)
}

// noteDeletion is [jetstream.Options.BeforeDelete]. An export that has not started yet may be due for the stream.
func (n *Node) noteDeletion(s *jetstream.Stream) {
	if last := s.State().LastTime; last != 0 {
		n.noteGone(s, time.Unix(0, last))
	}
}

// noteEmptied does the same for the memory streams, which this start has emptied.
func (n *Node) noteEmptied() {
	for _, s := range n.Engine.Streams() {
		if s.SharedConfig().Storage == api.MemoryStorage {
			n.noteGone(s, time.Now())
		}
	}
}

// noteGone records that a stream's messages up to a time are gone.
func (n *Node) noteGone(s *jetstream.Stream, last time.Time) {
	cfg := s.SharedConfig()
	if cfg.IsCapture() || cfg.IsDerived() || cfg.IsMQTT() || cfg.Import != nil {
		return
	}
	had := unstored.TimedCount{Uncounted: 1, First: s.Created(), Last: last}
	for _, subj := range cfg.Subjects {
		key := unstored.Key{Account: s.Account(), Subject: subj, Cause: unstored.Deleted, Acknowledged: true}
		n.unstored.add(unstored.Entry{Key: key, TimedCount: had}, nil)
	}
}

// A publisher keeps trying if its attempts span minRetrying, and the last is younger than maxRetryPause. Clients
// repeat each publish within a second by themselves.
const minRetrying, maxRetryPause = 5 * time.Second, time.Hour

// unansweredConditions names a subject that a publisher keeps trying to store.
func (n *Node) unansweredConditions(entries []unstored.Entry) health.List {
	for _, e := range entries {
		retrying := e.Last.Sub(e.First) >= minRetrying && time.Since(e.Last) < maxRetryPause
		if e.Cause != unstored.NoResponders || !retrying {
			continue
		}
		stores := func(s *jetstream.Stream) bool { return s.SharedConfig().Intake().Covers(subject.SetOf(e.Subject)) }
		if !slices.ContainsFunc(n.Engine.StreamsOf(cmp.Or(e.Account, accounts.Global)), stores) {
			return health.List{health.SubjectUnstored.New(`publishes on %q get "no responders": export that subject, or correct the publisher`, accounts.Label(e.Account, e.Subject))}
		}
	}
	return nil
}
