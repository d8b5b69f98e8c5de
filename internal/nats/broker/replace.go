package broker

import "petiole/internal/base/subject"

// StreamHandler is the handler of a stream, with its subjects. They must be valid.
type StreamHandler struct {
	Subjects []string
	Handler  Handler
	// Yields makes a leading wildcard take no consumer's deliveries. It does not count as a subscriber of
	// [subject.Internal] subjects, so it keeps no inbox alive, and leaves do not learn of it.
	Yields bool
}

func yields(d destination) bool {
	s, ok := d.(*Subscription)
	return ok && s.yields
}

// Replace atomically replaces the registrations in old with those of the streams, and returns the new
// ones of each stream. Unlike [Account.Rehandle] it reuses none, because they may have another handler.
// A message reaches either the old handlers or the new ones.
func (a *Account) Replace(old []*Subscription, streams ...StreamHandler) [][]*Subscription {
	subs := make([][]*Subscription, len(streams))
	var out, in []subject.Place[destination]
	for _, sub := range old {
		out = append(out, subject.Place[destination]{Subject: sub.subject, Queue: sub.queue, V: sub})
	}
	for i, s := range streams {
		for _, subj := range s.Subjects {
			sub := &Subscription{acc: a, subject: subj, handler: s.Handler, forStream: true}
			sub.yields = s.Yields && subject.LeadingWildcard(subj)
			if sub.yields {
				a.index.SkipInternal(yields)
			}
			subs[i], in = append(subs[i], sub), append(in, subject.Place[destination]{Subject: subj, V: sub})
		}
	}
	a.exchange(out, in)
	return subs
}

// exchange removes and adds registrations of handlers in one step.
func (a *Account) exchange(out, in []subject.Place[destination]) {
	a.index.Exchange(out, in)
	a.own.Add(int64(len(in) - len(out)))
	for _, p := range append(out, in...) {
		a.changed(p.Subject, true)
	}
}
