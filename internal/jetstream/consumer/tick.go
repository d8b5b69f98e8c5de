package consumer

import (
	"slices"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
)

// Deadline returns the time of the next Tick, or the zero time if none is needed. Any other method
// can change the deadline, usually to an earlier time.
func (m *Machine) Deadline() time.Time {
	if !m.live {
		return time.Time{}
	}
	at := int64(0)
	soon := func(t int64) {
		if t != 0 && (at == 0 || t < at) {
			at = t
		}
	}
	if len(m.dues) > 0 {
		soon(m.dues[0].at)
	}
	soon(m.hold)
	soon(m.pinUntil)
	if m.paused {
		soon(m.pauseCheckAt)
	}
	if m.cfg.Push() {
		if m.active && m.cfg.Heartbeat > 0 {
			soon(m.hbAt)
		}
		if m.needsFlowAck() {
			soon(max(m.fcAt, 1))
		}
		if !m.active && m.inactive > 0 {
			soon(m.idle + m.inactive)
		}
	} else {
		if m.wait.next != 0 {
			// Add a nanosecond, because a request expires only after its deadline.
			soon(m.wait.next + 1)
		}
		if m.inactive > 0 && (m.wait.len() == 0 || m.wait.next == 0) {
			soon(m.idle + m.inactive)
		}
	}
	if at == 0 {
		return time.Time{}
	}
	return time.Unix(0, at)
}

// NextRedelivery returns a time no later than the next deadline for an acknowledgement, in Unix
// nanoseconds, or 0 if there is none.
func (m *Machine) NextRedelivery() int64 {
	if len(m.dues) == 0 {
		return 0
	}
	return m.dues[0].at
}

// AwaitsAcks reports whether any delivered message is unacknowledged.
func (m *Machine) AwaitsAcks() bool { return len(m.pend) > 0 }

// Tick handles due timers: redeliveries, pull request expiry, heartbeats and the end of a pause. It
// returns the new Deadline. dead is true if the consumer has exceeded its inactive threshold and
// must be deleted; Tick repeats that every second until the deletion. Call Pump afterwards.
func (m *Machine) Tick(now time.Time) (next time.Time, dead bool) {
	if !m.live {
		return time.Time{}, false
	}
	t := now.UnixNano()
	if m.paused {
		m.pause(now)
		if !m.paused {
			m.advise(api.AdvisoryPause, api.AdvisoryPauseSubject, api.Paused(m.cfg.PauseUntil, m.wall(now)))
		}
	}
	m.expire(t)
	if m.pinID != "" && t >= m.pinUntil {
		g := m.pinGroup
		m.unpin()
		m.advise(api.AdvisoryUnpinned, api.AdvisoryUnpinnedSubject, api.ConsumerAdvisory{Group: g, Reason: "timeout"})
	}
	if m.cfg.Push() {
		if hb := span(m.cfg.Heartbeat); hb > 0 && t >= m.hbAt {
			if m.active {
				m.pushHeartbeat()
			}
			m.hbAt = t + hb
		}
		if m.needsFlowAck() && t >= m.fcAt {
			m.askFlow()
		}
	} else if m.wait.next != 0 && t > m.wait.next {
		m.prune(t, false, true)
	}
	if m.inactive > 0 && t >= m.idle+m.inactive {
		dead = m.abandoned(t)
	}
	return m.Deadline(), dead
}

// pushHeartbeat sends a push consumer's heartbeat, unless the consumer is starved. Clients report missing
// heartbeats, whereas some would take a status for a message. Ordered consumers, mirrors and sources
// then ask for a new consumer, and the refusal names the cause. A reader of an object misses that
// refusal, but fails on a status.
func (m *Machine) pushHeartbeat() {
	switch f := m.filter.Patterns; {
	case !m.Starved():
		m.heartbeat(m.cfg.DeliverSubject)
	case m.cfg.AckPolicy == api.AckNone && !m.cfg.ForCopy() && len(f) == 1 && subject.Matches("$O.*.C.*", f[0]):
		m.status(m.cfg.DeliverSubject, "409 "+api.ImportIncomplete, noCounts, 0)
	}
}

// abandoned reports whether the consumer must be deleted for inactivity. It also schedules the next
// check.
func (m *Machine) abandoned(now int64) bool {
	if m.cfg.Push() {
		if m.active {
			return false
		}
		m.idle = now - m.inactive + int64(time.Second)
		return true
	}
	m.prune(now, false, true)
	if m.wait.len() > 0 {
		m.idle = now
		return false
	}
	if now < m.idle+m.inactive {
		return false // a pull request has only just expired, so the consumer has not been idle long enough
	}
	// A client may still be processing messages, so the idle time counts only from the end of the
	// last ack wait.
	last := int64(0)
	for seq, p := range m.pend {
		last = max(last, p.ts+m.ackWait(seq))
	}
	if last+m.inactive > now {
		m.idle = last
		return false
	}
	m.idle = now - m.inactive + int64(time.Second)
	return true
}

// expire finds the messages whose ack wait has ended, and queues them for redelivery.
func (m *Machine) expire(now int64) {
	m.expired = m.expired[:0]
	for len(m.dues) > 0 && m.dues[0].at <= now {
		d := m.dues[0]
		m.dues.pop()
		p, ok := m.pend[d.seq]
		if !ok || p.due != d.at {
			continue
		}
		if m.rdq.has(d.seq) {
			// The message is already queued for redelivery.
			p.due = 0
			m.pend[d.seq] = p
			continue
		}
		m.expired = append(m.expired, d.seq)
	}
	m.requeue(now)
}

// requeue queues each message in m.expired for redelivery, unless the message has reached
// max_deliver.
func (m *Machine) requeue(now int64) {
	slices.Sort(m.expired)
	for _, seq := range m.expired {
		p, ok := m.pend[seq]
		if !ok {
			continue
		}
		if m.live && m.cfg.MaxDeliver > 0 && m.redeliv[seq]+1 >= uint64(m.cfg.MaxDeliver) {
			m.exhaust(now, seq)
			continue
		}
		// The ack wait restarts with the next delivery.
		p.due = 0
		if m.live {
			p.ts = now
		}
		m.pend[seq] = p
		m.rdq.push(seq)
	}
}

// schedule recomputes the redelivery time of every pending message.
func (m *Machine) schedule() {
	m.dues = m.dues[:0]
	m.order.reset()
	for seq := range m.pend {
		m.order.push(seq)
	}
	slices.Sort(m.order.q)
	for _, seq := range m.order.q {
		p := m.pend[seq]
		p.due = 0
		if m.rdq.has(seq) {
			m.pend[seq] = p
			continue
		}
		m.rearm(seq, p)
	}
}

// span returns d in nanoseconds, capped at a century so that adding it to a time cannot overflow.
// Clients use huge durations to mean "never".
func span(d time.Duration) int64 {
	const century = 100 * 365 * 24 * time.Hour
	return int64(min(d, century))
}

// ackWait returns the current ack wait of a message, in nanoseconds.
func (m *Machine) ackWait(seq uint64) int64 {
	if l := len(m.cfg.BackOff); l > 0 {
		return span(m.cfg.BackOff[min(m.redeliv[seq], uint64(l-1))])
	}
	return span(m.cfg.AckWait)
}

// rearm stores p as the state of the unacknowledged message seq. If the machine serves clients,
// rearm also schedules the message's redelivery, counting the ack wait from p.ts.
func (m *Machine) rearm(seq uint64, p pending) {
	p.due = 0
	if !m.live {
		m.pend[seq] = p
		return
	}
	if w := m.ackWait(seq); w > 0 {
		p.due = max(p.ts+w, 1)
		m.dues.push(due{p.due, seq})
	}
	m.pend[seq] = p
	if len(m.dues) > 2*len(m.pend)+1024 {
		m.dues.filter(func(d due) bool { q, ok := m.pend[d.seq]; return ok && q.due == d.at })
	}
}
