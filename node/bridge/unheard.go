package bridge

import (
	"context"
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

// This file acts on what the audiences decide: it repeats messages, raises alarms, and keeps the facts.

// reportEvery is how often the alarm for messages without a subscriber is raised again, until it is acknowledged.
const reportEvery = time.Hour

func (b *bridge) audienceOf(o *outlet) *audience {
	key := b.URL.Host + " " + o.text
	if b.audiences[key] == nil {
		b.audiences[key] = &audience{}
	}
	return b.audiences[key]
}

// factRecords yields each fact of each filter, with its record.
func (b *bridge) factRecords(yield func(*bool, string) bool) {
	for _, o := range b.outlets {
		a, base := b.audienceOf(o), recordOf(audienceRecord, b.URL.Host+" "+o.text)
		if !yield(&a.heard, base+"/heard") || !yield(&a.unawaited, base+"/unawaited") || !yield(&a.accepted, base+"/accepted") {
			return
		}
	}
}

// loadAudiences adds what other nodes and earlier runs have learnt. The session sends the waiting messages again.
func (s *splice) loadAudiences() {
	s.savedFacts = recordsWith(s.session(), audienceRecord)
	for fact, record := range s.factRecords {
		*fact = *fact || slices.Contains(s.savedFacts, record)
	}
	for _, a := range s.audiences {
		a.waiting = nil
	}
}

// onUnheard handles a message for which the broker has had no subscriber.
func (o *outbound) onUnheard(f *flight) {
	a, now := o.s.audienceOf(f.outlet), time.Now()
	if a.awaits(f) {
		f.unheard = true
		a.park(now, f)
		return
	}
	if !a.accepted && now.Sub(a.reported) >= reportEvery {
		a.reported = now.Truncate(time.Second)
		const text = "bridge %s has sent messages for which %s has no subscriber, such as on %.200q: subscribe there, or narrow `out`; if a rule takes them, `ack` ends this alarm for good"
		c := health.BridgeFailing.New(text, o.s.Name, o.s.URL, f.topic)
		o.s.host.Record(c.Of(o.s.unheardObject(f.outlet)).Occurred(1, a.reported))
	}
	o.complete(f)
}

func (b *bridge) unheardObject(o *outlet) health.Object {
	object := fleet.BridgeObject(b.Name)
	object.Part = "unheard " + o.text
	return object
}

// watchAudiences repeats one message of each filter that waits, follows the operator, and saves new facts.
func (s *splice) watchAudiences(ctx context.Context) error {
	var waits []fleet.BridgeWait
	acks := s.host.Acks()
	for _, o := range s.outlets {
		a := s.audienceOf(o)
		// An edge's hub does not learn the object, so only the time tells the alarms apart.
		acknowledged := func(at time.Time, object health.Object) bool {
			return !at.IsZero() && slices.ContainsFunc(acks, func(ack health.Ack) bool {
				return ack.Code == health.BridgeFailing && ack.Last.Equal(at) && (ack.Object == object || ack.Object == health.Object{})
			})
		}
		wait := fleet.BridgeWait{Filter: o.text, Since: a.since}
		a.accepted = a.accepted || acknowledged(a.reported, s.unheardObject(o))
		inTransit := func(f *flight) bool { return f.outlet == o }
		switch probing := slices.ContainsFunc(s.out.flights, inTransit) || slices.ContainsFunc(s.out.held, inTransit); {
		case acknowledged(a.since, wait.Object(s.Name)):
			a.unawaited, a.accepted = true, true
			s.out.hold(a.release()...)
		case len(a.waiting) == 0 && !probing:
			a.release()
		case !probing:
			s.out.hold(a.probe())
		}
		if !a.since.IsZero() {
			waits = append(waits, wait)
		}
	}
	s.state.await(waits)
	s.out.launch()
	return s.saveFacts(ctx)
}

func (s *splice) saveFacts(ctx context.Context) error {
	var wanted []string
	for fact, record := range s.factRecords {
		if *fact {
			wanted = append(wanted, record)
		}
	}
	had := s.savedFacts
	s.savedFacts = wanted
	return s.replaceRecords(ctx, had, wanted)
}
