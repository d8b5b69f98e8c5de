package lanes

import (
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

// A delivery for which the monthly budget has no room is parked. So are the later messages for its
// subject, which keeps their order, and its consumer pauses. The bulk lane goes on with the others.
//
// Each pull may have another subject. So a pull consumer pauses for all of the peer's pulls, and even if the
// parked delivery's client leaves. Otherwise every pull would use up a delivery of the same message.

// parkedLane is the index of the parked messages in Set.lanes. That lane has no writer.
const parkedLane = transport.UrgencyBulkLow

// What the status says about parked messages.
const (
	StoppedParked = "a consumer waits, because its next message is larger than the rest of the link's monthly budget; raise `monthly`"
	dropParked    = "a consumer's message has waited for the link's monthly budget, and its client has stopped waiting; raise `monthly`"
)

// parking is the state of a link's parked messages. Set.mu guards it.
type parking struct {
	needs   map[string]int  // for each parked subject and pull consumer, the size of the batch that the gate has refused
	claimed bool            // the gate knows the smallest need; it forgets that with the lane's next batch
	retry   <-chan struct{} // the gate's last signal, for which a goroutine waits
	due     bool            // that signal has come
}

func (p *parking) has(to []byte) bool { return p.needs[string(to)] > 0 }

func isPullKey(key string) bool { return strings.HasSuffix(key, ".") }

// isStatus reports whether a consumer's message is none of its stream's.
func isStatus(m *Item) bool {
	return len(m.Msg.Data) == 0 && traffic.HasPrefix(m.Msg.Header, "NATS/1.0 ")
}

// wantsRetry reports whether the writer must ask the gate again. At a hub that takes a round trip, so a
// busy writer asks only after the gate's signal.
func (p *parking) wantsRetry(idle bool) bool {
	return len(p.needs) > 0 && (p.due || idle && !p.claimed)
}

// smallest returns the parked subject that needs the least room.
func (p *parking) smallest() (to string, need int) {
	for s, n := range p.needs {
		if need == 0 || n < need {
			to, need = s, n
		}
	}
	return to, need
}

// park sets a message of the bulk lane aside until the budget has room for need bytes. The caller holds mu.
func (s *Set) park(m Item, need int, now time.Time) {
	ln := s.lane(parkedLane, now)
	if len(m.Msg.Reply) == 0 && traffic.HasPrefix(m.Msg.Header, "NATS/1.0 100") { // heartbeats would pile up for weeks
		m.Route.Tally.Unwanted()
		return
	}
	if refused := ln.Refuses(m.Msg, now); refused != "" {
		ln.Drop(m, refused, now)
		return
	}
	ln.Push(m)
	if s.parked.needs == nil {
		s.parked.needs = map[string]int{}
	}
	if m.Route.Entry != nil && !s.parked.has(m.Msg.Target()) {
		s.link.ParkingChanged()
	}
	s.parked.needs[string(m.Msg.Target())] = need
	if key := s.link.PullKey(m.Msg.Target()); len(key) > 0 && !isStatus(&m) && !s.parked.has(key) {
		s.parked.needs[string(key)] = need
		s.link.ParkingChanged()
	}
}

// parkFollowers parks the messages of a batch whose subjects are parked, and returns the others. The caller
// holds mu.
func (s *Set) parkFollowers(batch []Item, now time.Time) []Item {
	if len(s.parked.needs) == 0 {
		return batch
	}
	batch = slices.DeleteFunc(batch, func(m Item) bool {
		follows := !m.Route.Write && s.parked.has(m.Msg.Target())
		if follows {
			s.park(m, s.parked.needs[string(m.Msg.Target())], now)
		}
		return follows
	})
	s.parked.claimed = s.parked.claimed && len(batch) == 0
	return batch
}

// retryParked returns the messages that fit into the budget now to the bulk lane ln. Only its writer calls it.
func (s *Set) retryParked(ln *lane) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := &s.parked
	if !p.wantsRetry(len(ln.items) == 0) {
		return
	}
	for p.due, p.claimed = false, false; len(p.needs) > 0; {
		to, need := p.smallest()
		s.mu.Unlock()
		retry := ln.out.Begin(need)
		if retry == nil {
			ln.out.End()
		}
		s.mu.Lock()
		if retry != nil {
			p.claimed = true
			s.restartAfter(retry, ln)
			return
		}
		delete(p.needs, to)
		if isPullKey(to) {
			s.link.ParkingChanged()
		}
		parked := s.lanes[parkedLane]
		ln.pushFront(parked.extract(func(m *Item) bool { return string(m.Msg.Target()) == to }))
		parked.consumers.Wake()
	}
}

// restartAfter starts the bulk lane's writer when the gate closes retry. The caller holds mu.
func (s *Set) restartAfter(retry <-chan struct{}, ln *lane) {
	p := &s.parked
	if p.retry == retry {
		return
	}
	p.retry = retry
	s.running.Go(func() {
		select {
		case <-retry:
		case <-s.session.Context().Done():
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		p.retry, p.due = nil, true
		s.startWriter(ln, time.Now())
	})
}

// WhileParked returns nil if the subject is not parked. Otherwise it returns a channel that is closed when
// that may have changed.
func (s *Set) WhileParked(to []byte) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.parked.has(to) && !s.parked.has(s.link.PullKey(to)) {
		return nil
	}
	return s.lanes[parkedLane].consumers.Wait()
}

// discardParked is [Set.DiscardDeliveries] for the parked messages.
func (s *Set) discardParked(to string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ln := s.lanes[parkedLane]
	if ln == nil {
		return
	}
	for _, m := range ln.extract(func(m *Item) bool { return subject.Matches(to, m.Msg.Target()) }) {
		if isStatus(&m) {
			m.Route.Tally.Unwanted()
		} else { // nothing else shows why the client got no message
			ln.Drop(m, dropParked, time.Now())
		}
	}
	maps.DeleteFunc(s.parked.needs, func(s string, _ int) bool { return !isPullKey(s) && subject.Matches(to, s) })
	ln.consumers.Wake()
}

// WhyParked returns the status of the messages that t counts if one of them is parked, and otherwise "". other is
// the tally of the messages that belong to no entry.
func (s *Set) WhyParked(t, other *traffic.CounterTree) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ln := s.lanes[parkedLane]; ln != nil && slices.ContainsFunc(ln.items, func(m Item) bool { return m.Route.Tally == t }) {
		return StoppedParked
	}
	if t == other && slices.ContainsFunc(slices.Collect(maps.Keys(s.parked.needs)), isPullKey) {
		return StoppedParked
	}
	return ""
}

// Parked returns the subjects of the parked messages, and the [Link.PullKey] of each pull consumer that waits.
func (s *Set) Parked() (subjects map[string]bool, pulls []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	subjects = map[string]bool{}
	for to := range s.parked.needs {
		if isPullKey(to) {
			pulls = append(pulls, to)
		} else {
			subjects[to] = true
		}
	}
	return subjects, pulls
}
