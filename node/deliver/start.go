package deliver

import (
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/sync/imports"
)

// start says where a deliverer begins. The node saves it, because the stream or the link may come much later.
type start struct {
	Stream accounts.StreamID `json:"stream"`
	Since  time.Time         `json:"since"` // when the node learned of `deliver`
	// Fixed says that After is the end of the hub's stream at that time. At a hub, Of is that stream's identity.
	Fixed bool   `json:"fixed,omitempty"`
	After uint64 `json:"after,omitempty"`
	Of    string `json:"of,omitempty"`
	// Awaited says that a bridge's `out` names the stream's messages, and `deliver` does not yet. Since is when that began.
	Awaited bool `json:"awaited,omitempty"`
	// Absent says that the hub has told this edge that it lacks the stream.
	Absent bool `json:"absent,omitempty"`
	// Restore says that the import was new, so the retained values through After are delivered too.
	Restore bool `json:"restore,omitempty"`
	// Used says that the stream has had the consumer. If that is deleted, the next one begins at the end.
	Used bool `json:"used,omitempty"`
	// Away is this computer's latest absence, and Back is where the hub's stream ended when the edge learned of it.
	Away Absence `json:"away,omitzero"`
	Back uint64  `json:"back,omitempty"`
	// Replaced says that another computer has taken this one's place, and gets the same messages.
	Replaced bool `json:"replaced,omitempty"`
	// Succeeded is [imports.DeliveryGrant.Succeeded].
	Succeeded int64 `json:"succeeded,omitempty"`
}

// fixAtEnd lets a hub's delivery begin after the stream's present messages.
func (s *start) fixAtEnd(st *jetstream.Stream) {
	s.Fixed = true
	s.After = st.State().Last
	s.Of = st.Identity()
}

// atHub returns the sequence after which a new consumer of a hub's stream begins.
func (s *start) atHub(st *jetstream.Stream) uint64 {
	switch known := s.Of == st.Identity(); {
	case known && !s.Used:
		return min(s.After, st.State().Last)
	case !known && !st.Created().Before(s.Since) && len(st.Lineage().Restores) == 0:
		return max(st.SharedConfig().FirstSeq, 1) - 1
	}
	return st.State().Last
}

// The place of the starts in the meta database.
const startsBucket, startsKey = "deliver", "starts"

// starts keeps the start of each deliverer.
type starts struct {
	meta    *metadb.DB
	granted sync.Map // by stream: the hub's last sequence in the latest grant of this run

	mu          sync.Mutex // is held while the list is saved
	loaded      bool
	list, saved []start
}

// update lets change edit the list, and saves it if it differs. After an error the next call saves it.
func (ss *starts) update(change func()) error {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if !ss.loaded {
		doc, err := ss.meta.Get(startsBucket, startsKey)
		if err != nil && !errors.Is(err, storage.ErrNotFound) {
			return err
		}
		_ = json.Unmarshal(doc, &ss.saved) // without a record, deliverers begin at the end
		ss.list, ss.loaded = slices.Clone(ss.saved), true
	}
	change()
	if slices.Equal(ss.list, ss.saved) {
		return nil
	}
	doc, _ := json.Marshal(ss.list) // cannot fail: the times are the present, or come from JSON
	err := ss.meta.Put(startsBucket, metadb.KV{Key: startsKey, Value: doc})
	if err == nil {
		ss.saved = slices.Clone(ss.list)
	}
	return err
}

func (ss *starts) ensureLocked(id accounts.StreamID) (s *start, isNew bool) {
	if i := slices.IndexFunc(ss.list, func(s start) bool { return s.Stream == id }); i >= 0 {
		return &ss.list[i], false
	}
	ss.list = append(ss.list, start{Stream: id, Since: time.Now()})
	return &ss.list[len(ss.list)-1], true
}

// edit is update for one start.
func (ss *starts) edit(id accounts.StreamID, change func(*start)) error {
	return ss.update(func() {
		s, _ := ss.ensureLocked(id)
		change(s)
	})
}

// get returns one start. It ignores a failure to save the list, because a full disk must not stop the delivery.
func (ss *starts) get(id accounts.StreamID) (s start) {
	_ = ss.edit(id, func(saved *start) { s = *saved })
	return s
}

// keep adds the starts of new deliverers, and forgets those of removed ones.
func (ss *starts) keep(specs []Spec, e *jetstream.Engine) error {
	return ss.update(func() {
		ss.list = slices.DeleteFunc(ss.list, func(s start) bool {
			return !s.Awaited && !slices.ContainsFunc(specs, func(spec Spec) bool { return spec.Stream == s.Stream })
		})
		for _, spec := range specs {
			s, isNew := ss.ensureLocked(spec.Stream)
			st, exists := e.StreamOf(s.Stream.Account, s.Stream.Name)
			if isNew && exists && st.Leading() && !spec.isImport() {
				s.fixAtEnd(st)
			}
			s.Awaited = false
		}
	})
}

// Await saves the starts of the streams for which a bridge waits, and forgets those of other streams without a
// deliverer. A later `deliver` then skips nothing that the bridge was meant to get. The wait for new ones began at since.
func (s *Set) Await(streams []accounts.StreamID, since time.Time) error {
	ss := s.starts
	return ss.update(func() {
		ss.list = slices.DeleteFunc(ss.list, func(s start) bool { return s.Awaited && !slices.Contains(streams, s.Stream) })
		for _, id := range streams {
			saved, isNew := ss.ensureLocked(id)
			if !isNew {
				continue
			}
			saved.Awaited = true
			saved.Since = since
			st, exists := s.o.Engine.StreamOf(id.Account, id.Name)
			if exists && st.Created().Before(since) {
				saved.fixAtEnd(st) // at each replica, because any may lead by then
			}
		}
	})
}

// find returns where a new consumer of st begins. ok is false while an import awaits its hub.
func (ss *starts) find(spec *Spec, st *jetstream.Stream) (s start, ok bool, err error) {
	err = ss.edit(spec.Stream, func(saved *start) { s = *saved })
	if !spec.isImport() {
		after := s.atHub(st)
		hasEarlier := after >= max(st.State().First, 1)
		return start{After: after, Restore: !s.Used && hasEarlier}, true, err
	}
	if last, ok := ss.granted.Load(spec.Stream); ok && s.Used {
		return start{After: max(last.(uint64), st.State().Last)}, true, err
	}
	return s, s.Fixed && !s.Used, err
}

// Granted notes the hub's answer. The import must store no message before Granted has succeeded.
func (s *Set) Granted(id accounts.StreamID, g imports.DeliveryGrant) error {
	s.starts.granted.Store(id, g.Last)
	st, exists := s.o.Engine.StreamOf(id.Account, id.Name)
	isNew := !exists || st.State().Msgs == 0
	err := s.starts.edit(id, func(s *start) {
		allNew := s.Absent && !g.Restored // the hub has created the stream since the import asked
		if !s.Fixed && !allNew {
			s.After, s.Restore = g.Last, isNew
		}
		if g.Away.To != 0 && Absence(g.Away) != s.Away {
			s.Away, s.Back = Absence(g.Away), g.Last
		}
		s.Fixed = true
		s.Replaced = g.Replaced
		s.Succeeded = g.Succeeded
	})
	if d := s.find(id); d != nil {
		d.wake.Wake()
	}
	return err
}

// Absent notes that the hub lacks the stream of an import that delivers. All its messages will then be new.
func (s *Set) Absent(id accounts.StreamID) {
	_ = s.starts.edit(id, func(s *start) { s.Absent = true }) // the import asks again
}
