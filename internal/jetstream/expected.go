package jetstream

import (
	"sync"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// expectations tells the broker which subjects a stream must store before a confirmation may succeed; see
// [broker.Expectation]. It follows the catalog and not the services, so it also covers the streams
// that are offline. The expectations outlive the engine, so nothing is confirmed while it closes.
type expectations struct {
	accounts *tenant.Registry

	mu        sync.Mutex
	streams   map[uint64]expectedStream // by group ID
	exports   []*broker.Expectation
	elsewhere map[accounts.StreamID]bool // see Engine.SetElsewhere
}

type expectedStream struct {
	id accounts.StreamID
	*broker.Expectation
	subjects subject.Set
}

func newExpectations(tenants *tenant.Registry) *expectations {
	return &expectations{accounts: tenants, streams: map[uint64]expectedStream{}, elsewhere: map[accounts.StreamID]bool{}}
}

// onRecord is the catalog's callback. rec is nil if the stream is removed.
func (x *expectations) onRecord(group uint64, rec *catalog.Record) {
	x.mu.Lock()
	defer x.mu.Unlock()
	old, had := x.streams[group]
	if had && rec != nil && old.id == rec.ID() {
		if !mqttsession.IsQueue(&rec.Config) {
			old.subjects = rec.Config.Intake()
			x.selectLocked(group, old)
		}
		return
	}
	switch delete(x.streams, group); {
	case rec == nil:
	case mqttsession.IsQueue(&rec.Config):
		x.streams[group] = expectedStream{id: rec.ID(), Expectation: x.accounts.Get(rec.ID().Account).ExpectQueue(rec.Name)}
	case len(rec.Config.Subjects) > 0:
		x.selectLocked(group, expectedStream{rec.ID(), x.accounts.Get(rec.ID().Account).ExpectStream(rec.Name), rec.Config.Intake()})
	}
	if had {
		old.Set(nil)
	}
}

func (x *expectations) selectLocked(group uint64, s expectedStream) {
	x.streams[group] = s
	if x.elsewhere[s.id] {
		s.Set(nil)
	} else {
		s.Select(s.subjects)
	}
}

func (x *expectations) setElsewhere(id accounts.StreamID, elsewhere bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.elsewhere[id] == elsewhere {
		return
	}
	x.elsewhere[id] = elsewhere
	for group, s := range x.streams {
		if s.id == id {
			x.selectLocked(group, s)
		}
	}
}

// ExpectExports sets the subjects of the configured exports, by account. A confirmation for a message on
// one of them fails while no stream stores it.
func (e *Engine) ExpectExports(subjects map[string][]subject.Set) {
	x := e.expected
	x.mu.Lock()
	defer x.mu.Unlock()
	old := x.exports
	x.exports = nil
	for account, sets := range subjects {
		for _, set := range sets {
			expected := x.accounts.Get(account).ExpectExports()
			expected.Select(set)
			x.exports = append(x.exports, expected)
		}
	}
	for _, expected := range old { // they end last, so that no subject is unexpected in between
		expected.Set(nil)
	}
}
