package mqttsession

import (
	"cmp"

	"petiole/internal/nats/access/guard"
)

// InterestID names a subscription. Subscriber is the client ID, or the group of a shared subscription.
type InterestID struct{ Subscriber, Filter string }

// Interest describes a subscription for which messages wait while its client is away.
type Interest struct {
	ID       InterestID
	subjects []string
	access   guard.Access
}

// Covers reports whether the subscription gets the messages on a subject.
func (in Interest) Covers(subj string) bool {
	return subj != "" && matchesAny(in.subjects, subj) && guard.Accessible(in.access, subj)
}

// Interests returns those subscriptions of all sessions, in no particular order.
func (m *Machine) Interests() (list []Interest) {
	for s := range m.All() {
		for sub := range s.EachSubscription() {
			if sub.QoS > 0 {
				list = append(list, Interest{InterestID{cmp.Or(sub.Group, s.ClientID), sub.Filter}, sub.Subjects, sub.Access})
			}
		}
	}
	return list
}
