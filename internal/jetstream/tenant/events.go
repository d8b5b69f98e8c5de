package tenant

import (
	"crypto/rand"
	"encoding/json"
	"time"

	"petiole/internal/jetstream/api"
)

// Event is an advisory document.
type Event interface{ EventHead() *api.Event }

// Publisher is anything through which an advisory can be published: an account, or one of its
// publishers.
type Publisher interface {
	Publish(subject, reply string, header, data []byte)
}

// Announce publishes an advisory if its subject has a subscriber.
func (a *Account) Announce(typ, subject string, doc Event) { a.AnnounceBy(a, typ, subject, doc) }

// AnnounceBy is like Announce, but publishes through by, so that the advisory stays in order with
// that publisher's other messages.
func (a *Account) AnnounceBy(by Publisher, typ, subject string, doc Event) {
	if !a.HasInterest(subject) {
		return
	}
	h := doc.EventHead()
	h.Type, h.ID = typ, rand.Text()[:22]
	if h.Time.IsZero() {
		h.Time = time.Now().UTC()
	}
	if b, err := json.Marshal(doc); err == nil { // cannot fail: only strings, numbers and times
		by.Publish(subject, "", nil, b)
	}
}

// StreamAction publishes the advisory that a stream was created, changed or deleted.
func (a *Account) StreamAction(subject, stream, action string) {
	a.Announce(api.StreamActionType, subject+"."+stream, &api.StreamEvent{Stream: stream, Action: action})
}

// ConsumerAction publishes the advisory that a consumer was created or deleted.
func (a *Account) ConsumerAction(subject, stream, name, action string) {
	a.Announce(api.ConsumerActionType, subject+"."+stream+"."+name, &api.ConsumerEvent{Stream: stream, Consumer: name, Action: action})
}

// AnnouncePause publishes the advisory that a consumer was paused or resumed.
func (a *Account) AnnouncePause(stream, name string, until *time.Time) {
	doc := api.Paused(until, time.Now())
	doc.Stream, doc.Consumer = stream, name
	a.Announce(api.AdvisoryPause, api.AdvisoryPauseSubject+"."+stream+"."+name, &doc)
}
