package live

import (
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/internal/subject"
	"petiole/sync/carrier"
	"petiole/sync/live/traffic"
)

// A delivery for which the monthly budget has no room is parked. So are the later messages for its
// subject, which keeps their order, and its consumer pauses. The bulk lane goes on with the others.
//
// Each pull may have another subject. So a pull consumer pauses for all of the peer's pulls, and even if the
// parked delivery's client leaves. Otherwise every pull would use up a delivery of the same message.

// parkedLane is the index of the parked messages in Link.lanes. That lane has no writer.
const parkedLane = carrier.UrgencyBulkLow

const (
	stoppedParked = "a consumer waits, because its next message is larger than the rest of the link's monthly budget; raise `monthly`"
	dropParked    = "a consumer's message has waited for the link's monthly budget, and its client has stopped waiting; raise `monthly`"
)

// parking is the state of a link's parked messages. Link.mu guards it.
type parking struct {
	needs   map[string]int  // for each parked subject and pull consumer, the size of the batch that the gate has refused
	claimed bool            // the gate knows the smallest need; it forgets that with the lane's next batch
	retry   <-chan struct{} // the gate's last signal, for which a goroutine waits
	due     bool            // that signal has come
}

func (p *parking) has(to []byte) bool { return p.needs[string(to)] > 0 }

// pulled returns the keys of pull consumers. Each is the prefix of its reply subjects, and so ends with a dot.
func (p *parking) pulled() iter.Seq[string] {
	return func(yield func(string) bool) {
		for key := range p.needs {
			if isPullKey(key) && !yield(key) {
				return
			}
		}
	}
}

func isPullKey(key string) bool { return strings.HasSuffix(key, ".") }

// pullKey returns the key of the consumer that a pull's reply subject belongs to, which is empty for another subject.
func (l *Link) pullKey(to []byte) []byte {
	if traffic.HasPrefix(to, l.replyPrefix) {
		return nil
	}
	return to[:l.answerPrefix(to)]
}

// isStatus reports whether a consumer's message is none of its stream's.
func isStatus(m *queued) bool {
	return len(m.msg.Data) == 0 && traffic.HasPrefix(m.msg.Header, "NATS/1.0 ")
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
func (l *Link) park(m queued, need int, now time.Time) {
	ln := l.lane(parkedLane, now)
	if len(m.msg.Reply) == 0 && traffic.HasPrefix(m.msg.Header, "NATS/1.0 100") { // heartbeats would pile up for weeks
		m.route.Tally.Unwanted()
		return
	}
	if refused := ln.refuses(m.msg, now); refused != "" {
		ln.drop(m, refused, now)
		return
	}
	ln.push(m)
	if l.parked.needs == nil {
		l.parked.needs = map[string]int{}
	}
	if m.route.Entry != nil && !l.parked.has(m.msg.Target()) { // see pauses.go
		l.refresher.soon()
	}
	l.parked.needs[string(m.msg.Target())] = need
	if key := l.pullKey(m.msg.Target()); len(key) > 0 && !isStatus(&m) && !l.parked.has(key) {
		l.parked.needs[string(key)] = need
		l.refresher.soon()
	}
}

// parkFollowers parks the messages of a batch whose subjects are parked, and returns the others. The caller
// holds mu.
func (l *Link) parkFollowers(batch []queued, now time.Time) []queued {
	if len(l.parked.needs) == 0 {
		return batch
	}
	batch = slices.DeleteFunc(batch, func(m queued) bool {
		follows := !m.route.Write && l.parked.has(m.msg.Target())
		if follows {
			l.park(m, l.parked.needs[string(m.msg.Target())], now)
		}
		return follows
	})
	l.parked.claimed = l.parked.claimed && len(batch) == 0
	return batch
}

// retryParked returns the messages that fit into the budget now to the bulk lane ln. Only its writer calls it.
func (l *Link) retryParked(ln *lane) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := &l.parked
	if !p.wantsRetry(len(ln.items) == 0) {
		return
	}
	for p.due, p.claimed = false, false; len(p.needs) > 0; {
		to, need := p.smallest()
		l.mu.Unlock()
		retry := ln.out.Begin(need)
		if retry == nil {
			ln.out.End()
		}
		l.mu.Lock()
		if retry != nil {
			p.claimed = true
			l.restartAfter(retry, ln)
			return
		}
		delete(p.needs, to)
		if isPullKey(to) {
			l.refresher.soon()
		}
		parked := l.lanes[parkedLane]
		ln.pushFront(parked.extract(func(m *queued) bool { return string(m.msg.Target()) == to }))
		parked.consumers.wake()
	}
}

// restartAfter starts the bulk lane's writer when the gate closes retry. The caller holds mu.
func (l *Link) restartAfter(retry <-chan struct{}, ln *lane) {
	p := &l.parked
	if p.retry == retry {
		return
	}
	p.retry = retry
	l.running.Go(func() {
		select {
		case <-retry:
		case <-l.s.Context().Done():
			return
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		p.retry, p.due = nil, true
		l.startWriter(ln, time.Now())
	})
}

// whileParked returns nil if the subject is not parked. Otherwise it returns a channel that is closed when
// that may have changed.
func (l *Link) whileParked(to []byte) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.parked.has(to) && !l.parked.has(l.pullKey(to)) {
		return nil
	}
	return l.lanes[parkedLane].consumers.wait()
}

// discardParked is [Link.discardDeliveries] for the parked messages.
func (l *Link) discardParked(to string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	ln := l.lanes[parkedLane]
	if ln == nil {
		return
	}
	for _, m := range ln.extract(func(m *queued) bool { return subject.Matches(to, m.msg.Target()) }) {
		if isStatus(&m) {
			m.route.Tally.Unwanted()
		} else { // nothing else shows why the client got no message
			ln.drop(m, dropParked, time.Now())
		}
	}
	maps.DeleteFunc(l.parked.needs, func(s string, _ int) bool { return !isPullKey(s) && subject.Matches(to, s) })
	ln.consumers.wake()
}

// whyParked returns the status of the messages that t counts if one of them is parked, and otherwise "". The
// caller holds mu.
func (l *Link) whyParked(t *traffic.Tally) string {
	if ln := l.lanes[parkedLane]; ln != nil && slices.ContainsFunc(ln.items, func(m queued) bool { return m.route.Tally == t }) {
		return stoppedParked
	}
	if t == l.tally && len(slices.Collect(l.parked.pulled())) > 0 {
		return stoppedParked
	}
	return ""
}
