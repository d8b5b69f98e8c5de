package deliver

import (
	"sync"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
)

// A replaced computer goes on queuing commands for the devices that have moved. Its successor delivers the same ones, or
// reports them. This file dates the queued messages, so that the hub can tell whether any is older than the successor.

// maxDated bounds the queued messages that [Set.OldestQueued] reads.
const maxDated = 10_000

// OldestQueued returns when the hub has stored the oldest message in the queues of the MQTT sessions. It returns
// zero unless this computer is replaced, and its imports have brought all those messages.
func (s *Set) OldestQueued() (oldest time.Time) {
	imports := map[uint64]accounts.StreamID{}
	for _, d := range s.list() {
		if s.starts.get(d.id).Replaced {
			imports[streamHash(d.id)] = d.id
		}
	}
	if len(imports) == 0 {
		return time.Time{}
	}
	firsts := map[accounts.StreamID]uint64{}
	for _, account := range s.o.Engine.Accounts() {
		if !s.findFirsts(account, imports, firsts) {
			return time.Time{}
		}
	}
	for id, seq := range firsts {
		stored, ok := s.storedAt(id, seq)
		if !ok {
			return time.Time{}
		}
		if oldest.IsZero() || stored.Before(oldest) {
			oldest = stored
		}
	}
	return oldest
}

// findFirsts adds the first sequence of each import that an account's queue has. It returns false if the queue may have any other message.
func (s *Set) findFirsts(account string, imports map[uint64]accounts.StreamID, firsts map[accounts.StreamID]uint64) bool {
	queue, exists := s.o.Engine.StreamOf(account, api.MQTTQueue)
	if !exists {
		return true
	}
	if queue.State().Msgs > maxDated {
		return false
	}
	imported := true
	visit := func(m storage.Message) bool {
		e, _ := mqttsession.ReadEnvelope(m.Header)
		var id accounts.StreamID
		id, imported = imports[e.Position.Stream]
		if imported && firsts[id] == 0 {
			firsts[id] = e.Position.Seq
		}
		return imported
	}
	err := queue.View(func(store storage.Store, _ sync.Locker) error { return store.Scan(1, visit) })
	return imported && err == nil
}

// storedAt returns the time of an import's message, which is the hub's.
func (s *Set) storedAt(id accounts.StreamID, seq uint64) (_ time.Time, ok bool) {
	st, exists := s.o.Engine.StreamOf(id.Account, id.Name)
	if !exists {
		return time.Time{}, false
	}
	var m storage.Message
	err := st.View(func(store storage.Store, _ sync.Locker) (err error) {
		m, err = store.Load(seq)
		return err
	})
	return time.Unix(0, m.Time), err == nil
}
