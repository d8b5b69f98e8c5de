package mqttsession

import "slices"

// This file keeps a session's own messages out of the backlogs of its No Local subscriptions. Such a subscription
// shares a backlog until the session first publishes a message that matches it. It then moves to one of its own.

func (s *Session) ownOrigin() string {
	if s.origin == "" {
		s.origin = Origin(s.ClientID)
	}
	return s.origin
}

// stopEcho moves the publisher's No Local subscriptions out of the backlogs that are to get its message, and reports
// whether there were any.
func (m *Machine) stopEcho(backlogs []*backlog, origin string) bool {
	if origin == "" || !m.env.Screens() {
		return false
	}
	var own []*subscription
	for _, b := range backlogs {
		for _, sub := range b.online {
			if sub.NoLocal && b.group == "" && sub.session.ownOrigin() == origin && !slices.Contains(own, sub) {
				own = append(own, sub)
			}
		}
	}
	for _, sub := range own {
		m.move(sub, &sub.Subscription, true)
		m.touch(sub.session)
	}
	return len(own) > 0
}
