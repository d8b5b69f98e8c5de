package deliverer

import (
	"slices"
	"sync/atomic"

	"petiole/internal/health"
	"petiole/internal/jetstream/service"
	"petiole/internal/mqtt/mqttheader"
	"petiole/internal/protocol/wire"
)

// A message without a QoS, such as a NATS till's, does not wait for an absent session. [Spec.Queues] changes that.

func lacksQoS(header []byte) bool {
	_, has := wire.HeaderValue(header, mqttheader.QoS)
	return !has
}

func withQoS1(header []byte) []byte { return wire.WithHeader(nil, header, mqttheader.QoS, "1") }

// withoutQoS returns each subject once that has a message without a QoS.
func (b *batch) withoutQoS() (list []string) {
	for i := range b.items {
		if it := &b.items[i]; lacksQoS(it.Header) {
			list = append(list, it.subject)
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// absentee is a session that has missed messages for lack of a QoS, and is still absent. Only the deliverer sets it.
type absentee struct{ atomic.Pointer[missedSubjects] }

type missedSubjects struct {
	clientID string
	subjects []string // one of them has reached no queue of the session
}

// watched returns the subjects on which to look for an absent session, before b is delivered.
func (a *absentee) watched(spec *Spec, b *batch) []string {
	switch earlier := a.Load(); {
	case spec.Queues || spec.isImport():
		return nil
	case earlier != nil:
		return earlier.subjects
	}
	return b.withoutQoS()
}

// note records the answer to a question about those subjects.
func (a *absentee) note(room service.Room, subjects []string) {
	if room.Absent == "" {
		a.Store(nil)
	} else {
		a.Store(&missedSubjects{room.Absent, subjects})
	}
}

func (d *deliverer) absenteeNotes() (list health.List) {
	if missed := d.absentee.Load(); missed != nil {
		const text = "has messages without a QoS, which the absent MQTT client %q misses: add `qos: 1` to the stream's entry in `deliver`, and reload"
		list.Add(condition(health.DeliveryUnqueued, d.id, text, missed.clientID))
	}
	return list
}
