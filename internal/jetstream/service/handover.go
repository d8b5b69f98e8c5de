package service

import (
	"slices"
	"sync"
	"sync/atomic"

	"petiole/internal/broker"
	"petiole/internal/subject"
)

// handover lets a capture stream pass subjects to another stream while clients publish. The
// capture stream detaches its subscriptions, the heir replaces them in one step, and the capture
// stream forwards the messages that the broker had already matched.
type handover struct {
	possible atomic.Bool  // only capture streams pay for the lock
	mu       sync.RWMutex // publishers share it until their message is proposed
	heir     *Intake
}

// Detach returns the subscriptions whose subjects are not kept. They go on feeding this stream,
// whatever its configuration, until [Intake.Inherit] replaces them.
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

// Inherit subscribes to the configured subjects in place of detached subscriptions. After an
// error the caller closes those.
func (in *Intake) Inherit(detached []*broker.Subscription) error {
	in.r.Lock()
	defer in.r.Unlock()
	if in.closed {
		return in.refusal
	}
	subs, err := in.acc.Replace(slices.Concat(in.subs, detached), in.r.Machine.Config().Subjects, in.onPublish)
	if err == nil {
		in.subs = subs
	}
	return err
}

// Forward sends late messages on subjects that the stream has given up to their heir. It returns
// when all earlier messages are proposed.
func (in *Intake) Forward(heir *Intake) {
	in.handover.mu.Lock()
	defer in.handover.mu.Unlock()
	in.handover.heir = heir
}

// publishOrForward proposes a message, or returns the heir that has to.
func (in *Intake) publishOrForward(subj, reply, header, data []byte) *Intake {
	in.handover.mu.RLock()
	defer in.handover.mu.RUnlock()
	if heir := in.handover.heir; heir != nil && !in.takes(subj) && heir.takes(subj) {
		return heir
	}
	in.publish(subj, reply, header, data)
	return nil
}

// takes reports whether the stream is configured with the subject.
func (in *Intake) takes(subj []byte) bool {
	return slices.ContainsFunc(in.r.Config().Subjects, func(pattern string) bool { return subject.Matches(pattern, string(subj)) })
}
