package imports

import (
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/broker"
	"petiole/storage"
)

// A client removes the chunks of the object that its put has replaced, or its own if the put has failed.
// On a slow line it often gives up before that. So the edge removes what the client has left.

const (
	// orphanAfter is how long after a put's last write its chunks must have a description.
	orphanAfter = 10 * time.Minute
	// maxWatchedChunks bounds the number of chunk subjects that the edge remembers.
	maxWatchedChunks = 1024
	// saveChunksAfter is how soon the imports record a change of those subjects, for the next start.
	saveChunksAfter = time.Second
)

// chunkWatch has a timer for each chunk subject that a put through an import may leave behind.
type chunkWatch struct {
	mu     sync.Mutex
	timers map[string]*time.Timer // nil once the edge is closed
	save   *time.Timer            // nil unless the subjects have changed since they were saved

	saving lifecycle.Lock // taken before mu
}

// loadChunks watches the subjects that the edge's last run has saved.
func (e *Edge) loadChunks() {
	for _, st := range e.o.Engine.Streams() {
		if im := st.SharedConfig().Import; im != nil {
			for _, subj := range im.Local.Chunks {
				e.watchChunks(subj)
			}
		}
	}
}

// chunksChanged schedules saveChunks. The caller holds the watch's mu.
func (e *Edge) chunksChanged() {
	if w := &e.chunks; w.save == nil && w.timers != nil {
		w.save = time.AfterFunc(saveChunksAfter, e.saveChunks)
	}
}

// saveChunks records the watched subjects in their imports, if they have changed.
func (e *Edge) saveChunks() {
	w := &e.chunks
	w.saving.Lock()
	defer w.saving.Unlock()
	w.mu.Lock()
	save, all := w.save, slices.Sorted(maps.Keys(w.timers))
	w.save = nil
	w.mu.Unlock()
	if save == nil {
		return
	}
	save.Stop()
	for _, st := range e.o.Engine.Streams() {
		if st.SharedConfig().Import == nil || st.Hidden() {
			continue
		}
		own := slices.DeleteFunc(slices.Clone(all), func(subj string) bool { return "OBJ_"+subject.Token(subj, 1) != st.Name() })
		if st.Import().SetChunks(own) != nil {
			w.mu.Lock()
			e.chunksChanged()
			w.mu.Unlock()
		}
	}
}

func (w *chunkWatch) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.save != nil {
		w.save.Stop()
		w.save = nil
	}
	for _, t := range w.timers {
		t.Stop()
	}
	w.timers = nil
}

// watchingPuts returns a writer like write that also watches the chunks of puts.
func (e *Edge) watchingPuts(write jetstream.ImportWriter) jetstream.ImportWriter {
	return func(m *broker.Msg) bool {
		if !subject.Matches("$O.*.*.*", m.Subject) {
			return write(m)
		}
		subj := string(m.Subject)
		chunks := subj
		if subject.Token(subj, 2) != "C" {
			chunks = e.describedChunks(subj) // look before the import gets the new description
		}
		written := write(m)
		if written && chunks != "" {
			e.watchChunks(chunks)
		}
		return written
	}
}

// objectStore returns the import that has the subject of a chunk or a description, or nil.
func (e *Edge) objectStore(subj string) *jetstream.Stream {
	settings, _, _ := e.state()
	if _, st := e.streams(accountOf(settings), "OBJ_"+subject.Token(subj, 1)); st != nil && st.SharedConfig().Import != nil {
		return st
	}
	return nil
}

// describedChunks returns the chunk subject of the object that the import describes on subj, or "".
func (e *Edge) describedChunks(subj string) (chunks string) {
	st := e.objectStore(subj)
	if st == nil {
		return ""
	}
	_ = st.View(func(store storage.Store, _ sync.Locker) error { // after an error the chunks merely stay
		m, err := store.LoadLast(subj, 0)
		if o, ok := api.DescribedObject(m.Data); err == nil && ok {
			chunks = fmt.Sprintf("$O.%s.C.%s", subject.Token(subj, 1), o.NUID)
		}
		return err
	})
	return chunks
}

// watchChunks schedules or postpones the look at a chunk subject.
func (e *Edge) watchChunks(subj string) {
	w := &e.chunks
	w.mu.Lock()
	defer w.mu.Unlock()
	if t := w.timers[subj]; t != nil {
		t.Reset(orphanAfter)
	} else if w.timers != nil && len(w.timers) < maxWatchedChunks && !storage.HasWildcard(subj) {
		e.chunksChanged()
		w.timers[subj] = time.AfterFunc(orphanAfter, func() {
			w.mu.Lock()
			delete(w.timers, subj)
			e.chunksChanged()
			w.mu.Unlock()
			e.removeOrphans(subj)
		})
	}
}

// removeOrphans purges the chunks on subj at the hub if no object consists of them. The hub checks that
// again. The purge needs the same right as a client's.
func (e *Edge) removeOrphans(subj string) {
	st := e.objectStore(subj)
	if st == nil {
		return
	}
	if e.stale(st) {
		e.watchChunks(subj)
		return
	}
	orphans := false
	err := st.View(func(store storage.Store, _ sync.Locker) error {
		_, has := store.Subject(subj)
		described, err := st.Import().Describes(subj)
		orphans = has && !described
		return err
	})
	if err != nil || !orphans {
		return
	}
	account := e.o.Engine.BrokerAccount(st.Account())
	inbox := "_INBOX." + rand.Text()
	sub, err := account.Handle(inbox, func(*broker.Msg) {}) // without a reply subject, a refusal would count as a drop
	if err != nil {
		return
	}
	time.AfterFunc(maxRetry, sub.Close)
	self := &broker.ClientInfo{Account: st.Account(), Name: "import " + st.Name(), Headers: true}
	account.Request(self, "$JS.API.STREAM.PURGE."+st.Name(), inbox, nil, mustJSON(&api.StreamPurgeRequest{Subject: subj}))
}
