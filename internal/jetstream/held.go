package jetstream

import (
	"bytes"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/service"
	"petiole/internal/nats/broker"
)

// While a stream moves to another cluster, its publishes may find no leader. The cluster then holds them,
// and routes each like a request, under heldPrefix + STREAM.SUBJECT. Subscribers have had the message,
// so only the stream gets it.
const heldPrefix = apiPrefix + "HELD."

// Hold subscribes to a stream's subjects with a lower priority than any of its leaders. route gets each
// message as one of the kind [Held], and must not block. The subscriptions replace old.
func Hold(acc *broker.Account, old []*broker.Subscription, spec Spec, route broker.Handler) ([]*broker.Subscription, error) {
	name, acks, intake := spec.Config.Name, !spec.Config.NoAck, spec.Config.Intake()
	prefix := []byte(heldPrefix + name + ".")
	return acc.ResubscribeLeader(old, spec.Config.Subjects, name, service.StandbyRank(spec.Created), func(m *broker.Msg) {
		if intake.Yields() && !subject.In(intake, m.Target()) {
			m.Decline()
			return
		}
		if m.PostponeConfirmation(name, "the stream moves to another cluster") {
			return
		}
		m.Capture(name, acks, func(*broker.Msg) (selected, sent bool) { return false, false }) // tells leaves that a stream answers
		held := *m
		held.Subject, held.Client, held.Origin, held.Hops = slices.Concat(prefix, m.Subject), nil, broker.FromServer, 1
		if !acks || len(m.Header) > 0 && m.RepliesToResponseTopic() {
			held.Reply = nil
		}
		if t := m.Trace(); t != nil {
			t.Stream(name, "", false, "")
			if t.Only {
				return
			}
			held.Header = broker.WithoutTrace(m.Header)
		}
		route(&held)
	})
}

// IsHeld reports whether m is of the kind [Held]. A client cannot forge one: only a server counts hops, and it
// names the client of each request that it forwards.
func IsHeld(m *broker.Msg) bool {
	return m.Client == nil && m.Hops > 0 && strings.HasPrefix(view(m.Subject), heldPrefix)
}

// splitHeld returns the stream and the original subject of a held message.
func splitHeld(m *broker.Msg) (stream string, subj []byte) {
	name, subj, _ := bytes.Cut(m.Subject[len(heldPrefix):], []byte("."))
	return view(name), subj
}

// publishHeld reports whether this node's stream has taken a held message.
func (f *frontend) publishHeld(account string, m *broker.Msg) bool {
	name, subj := splitHeld(m)
	s, ok := f.streams.find(account, name)
	if !ok {
		return false
	}
	original, svc := *m, s.serving()
	original.Subject, original.Relayed = subj, true
	return svc != nil && svc.Intake.Offer(&original)
}
