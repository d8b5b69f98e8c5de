package service

import (
	"slices"
	"sync"
	"sync/atomic"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
)

// handover lets a capture stream, which an edge creates to store an export's subjects, pass these
// subjects to another stream (the heir) while clients publish. The capture stream detaches its
// subscriptions, and the heir replaces them atomically. The capture stream then forwards any
// messages that the broker had already routed to it.
type handover struct {
	possible atomic.Bool  // a handover can happen; set only for capture streams, so that other streams need not take mu
	mu       sync.RWMutex // publishers hold the read lock until their message is proposed
	heirs    []*Intake
	subjects atomic.Pointer[subject.Set] // as configured; nil once the service has ended
}

// Detach gives up and returns the stream's subscriptions whose subjects are not in kept. They keep
// feeding this stream, regardless of its configuration, until the stream that takes over the
// subjects replaces them with [Intake.Inherit].
func (in *Intake) Detach(kept []string) (detached []*broker.Subscription) {
	in.r.Lock()
	defer in.r.Unlock()
	in.subs = slices.DeleteFunc(in.subs, func(sub *broker.Subscription) bool {
		if slices.Contains(kept, sub.Subject()) {
			return false
		}
		detached = append(detached, sub)
		return true
	})
	return detached
}

// Inherit takes over subjects from another stream. It replaces the subscriptions that
// [Intake.Detach] returned with subscriptions to this stream's configured subjects. If it fails,
// the caller must close the detached ones.
func (in *Intake) Inherit(detached []*broker.Subscription) error {
	in.r.Lock()
	defer in.r.Unlock()
	if in.closed {
		return in.refusal
	}
	in.subs = in.acc.Replace(slices.Concat(in.subs, detached), in.handler())[0]
	return nil
}

// Switch makes streams of one account subscribe to their configured subjects, all in one step. Their
// configurations must not change meanwhile.
func Switch(intakes []*Intake) {
	if len(intakes) == 0 {
		return
	}
	var old []*broker.Subscription
	var handlers []broker.StreamHandler
	for _, in := range intakes {
		old, handlers = append(old, in.Detach(nil)...), append(handlers, in.handler())
	}
	for i, subs := range intakes[0].acc.Replace(old, handlers...) {
		intakes[i].adopt(subs)
		intakes[i].Forward(intakes...)
	}
}

func (in *Intake) adopt(subs []*broker.Subscription) {
	in.r.Lock()
	defer in.r.Unlock()
	in.subs = subs
	if in.closed {
		in.unsubscribe()
	}
}

// handler returns the handler for the stream's present configuration. It keeps these exceptions, so that
// they change in the same step as the subscriptions.
func (in *Intake) handler() broker.StreamHandler {
	set := in.r.Config().Intake()
	return broker.StreamHandler{Subjects: set.Subjects, Yields: set.Yields(), Handler: func(m *broker.Msg) {
		if !subject.LeftOut(set, m.Target()) {
			in.onPublish(m)
			return
		}
		m.Decline()
		if t := m.Trace(); t != nil {
			t.Stream(in.r.ID.Name, "", false, api.ReasonExcepted)
		}
	}}
}

// Forward makes this stream pass messages that still arrive on its former subjects to that one of the
// heirs which has taken them over. It returns once all earlier messages are proposed.
func (in *Intake) Forward(heirs ...*Intake) {
	in.handover.mu.Lock()
	defer in.handover.mu.Unlock()
	in.handover.heirs = heirs
}

// unlessForwarded calls propose and returns nil. If another stream has taken over the
// subject, it instead returns that stream's Intake, which must propose the message.
func (in *Intake) unlessForwarded(subj []byte, propose func()) *Intake {
	in.handover.mu.RLock()
	defer in.handover.mu.RUnlock()
	if len(in.handover.heirs) > 0 && !in.takes(subj) {
		for _, heir := range in.handover.heirs {
			if heir.takes(subj) {
				return heir
			}
		}
	}
	propose()
	return nil
}

// takes reports whether the subject matches the stream's configured subjects.
func (in *Intake) takes(subj []byte) bool {
	set := in.handover.subjects.Load()
	return set != nil && subject.In(*set, subj)
}
