package service

import (
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/ordering"
)

// Linger lets the records that no client waits for share a sync. They are applied only after it, as always.
type Linger struct {
	tag    ordering.Deferred
	urgent func(account, stream string, subject []byte) bool
}

// NewLinger returns a policy that defers records for d. urgent reports whether an export
// waits for a stream's messages on a subject. It must not block.
func NewLinger(d time.Duration, urgent func(account, stream string, subject []byte) bool) *Linger {
	return &Linger{ordering.Deferred{Delay: d}, urgent}
}

// linger returns the node's policy, or nil if there is none or the stream has a reader that waits.
func (t *term) linger() *Linger {
	if t.env.Linger == nil || t.r.Replicated {
		return nil
	}
	l := t.env.Linger.Load()
	if l == nil || t.hasConsumers.Load() || t.r.Config().RePublish != nil {
		return nil
	}
	return l
}

// UpkeepTag returns the tag for a record that only logs the time or removes old messages. It is nil unless
// the record may be deferred.
func (t *term) UpkeepTag() any {
	if l := t.linger(); l != nil && t.r.Config().KeepsLong() {
		return &l.tag
	}
	return nil
}

// deferredTag returns the tag that defers a published message, or nil if the message must not wait.
func (in *Intake) deferredTag(subj, reply, header []byte) any {
	if len(reply) > 0 {
		return nil
	}
	l := in.linger()
	if l == nil || acknowledgedElsewhere(header) || !in.r.Config().KeepsLong() || l.urgent(in.r.ID.Account, in.r.ID.Name, subj) {
		return nil
	}
	return &l.tag
}

// lazyTag returns the tag for a retained message that has no confirmation. Subscribers get it from the broker.
func (r *Retainer) lazyTag(header []byte, tag any) any {
	if l := r.in.linger(); l != nil && !acknowledgedElsewhere(header) {
		return &ordering.Deferred{Delay: l.tag.Delay, Tag: tag}
	}
	return tag
}

// acknowledgedElsewhere reports whether a message without a reply or confirmation has had a PUBACK from another server.
func acknowledgedElsewhere(header []byte) bool { return mqttsession.QoS(header) > 0 }
