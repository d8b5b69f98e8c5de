package uplink

import (
	"encoding/json"
	"sync"
	"time"

	"petiole/internal/nats/broker"
)

// hubStateSubject is where the NATS clients of an edge ask whether it is linked to its hub.
const hubStateSubject = "$SYS.REQ.HUB.STATE"

// hubState tells an edge's clients whether it is linked to its hub. The clients of all accounts may know that.
// The zero value is an edge without a hub.
type hubState struct {
	mu      sync.Mutex
	now     hubStateDoc
	changed chan struct{} // nil until [hubState.Links] needs it
}

// hubStateDoc is the response on hubStateSubject.
type hubStateDoc struct {
	Connected bool      `json:"connected"`
	Name      string    `json:"name,omitempty"` // the edge's name at its hub, as a subject token
	Since     time.Time `json:"since,omitzero"`
}

// set records the state. name is the edge's name at its hub as a subject token, or "" if it has no hub.
func (s *hubState) set(name string, connected bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.now.Name == name && s.now.Connected == connected {
		return
	}
	s.now = hubStateDoc{Connected: connected, Name: name, Since: time.Now().UTC()}
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

// Links implements [petiole/internal/mqtt.Links] with the edge's own link.
func (s *hubState) Links(string) (map[string]bool, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	if s.now.Name == "" {
		return nil, s.changed
	}
	return map[string]bool{s.now.Name: s.now.Connected}, s.changed
}

// serve answers the requests in an account.
func (s *hubState) serve(a *broker.Account) {
	_, _ = a.HandleLocal(hubStateSubject, broker.Requests(func(m *broker.Msg) { // cannot fail: the subject is valid
		s.mu.Lock()
		doc, _ := json.Marshal(s.now) // cannot fail
		s.mu.Unlock()
		if len(m.Reply) > 0 {
			a.PublishBytes(m.Reply, nil, nil, doc)
		}
	}))
}
