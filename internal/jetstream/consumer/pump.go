package consumer

import (
	"errors"
	"strconv"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// Pump delivers the available messages, up to about 1000 messages or 4 MiB. If it reports more,
// release the lock briefly, see [Machine.WantsSearch], and call it again. Pump is cheap when there is
// nothing to deliver. Call it after messages are appended, and after the methods that ask for it.
func (m *Machine) Pump(now time.Time) (more bool) {
	m.hold = 0
	if !m.live || m.paused || m.count != counted {
		return false
	}
	if m.cfg.ForDeliverer() {
		m.dismiss("409 Consumer belongs to deliver")
		return false
	}
	if m.Starved() {
		m.dismiss("409 " + api.ImportIncomplete)
		return false
	}
	t := now.UnixNano()
	if m.cfg.Push() {
		if !m.active || m.maxOut > 0 && m.out > m.maxOut {
			return false
		}
	} else if m.wait.len() == 0 {
		return false
	}
	stop := m.deliver(t)
	m.flush(t)
	switch stop {
	case stopBudget:
		return true
	case stopError: // retry on a timer: no event signals that the store is readable again
		m.hold = t + errorWait
		return false
	}
	if !m.cfg.Push() {
		// End no_wait requests only if messages or receivers have run out. While max_ack_pending
		// blocks delivery, even these requests keep waiting.
		eos := (stop == stopEnd || stop == stopReceiver) && m.wait.noWait > 0
		if eos || m.wait.next != 0 && t >= m.wait.next {
			m.prune(t, eos, false)
		}
	}
	return false
}

// Idle reports whether no client waits for messages. Only a client input changes the result.
func (m *Machine) Idle() bool {
	if m.cfg.Push() {
		return !m.active
	}
	return m.wait.len() == 0
}

// ReasonDamaged is the reason in the advisory about a message that cannot be
// delivered because it is damaged on disk.
const ReasonDamaged = "Message is damaged on disk"

// Reasons to stop delivering.
const (
	stopEnd      = iota // no messages are left
	stopPending         // max_ack_pending is reached
	stopReceiver        // no client can take another message
	stopHold            // delivery is paused until the time in Machine.hold
	stopBudget          // this Pump call has delivered its maximum, or needs a long search
	stopError           // the store failed
	stopExpired         // the next message has expired and is about to be removed
)

// deliver sends messages until it has to stop, and returns the reason.
func (m *Machine) deliver(now int64) int {
	m.runs++
	m.run.Ranges = m.run.Ranges[:0]
	m.run.DSeq = m.dseq
	m.run.Time = now
	m.ahead, m.aheadAt = m.ahead[:0], 0
	m.runBytes, m.asked = 0, -congestedEvery
	var expired func(*storage.Message) bool
	if m.env.Expired != nil {
		expired = m.env.Expired()
	}
	var previous uint64 // the sequence that this call has delivered last
	for n := 0; ; n++ {
		if n >= pumpMsgs || m.runBytes >= pumpBytes {
			return stopBudget
		}
		if m.cfg.Push() {
			if m.maxOut > 0 && m.out > m.maxOut {
				return stopReceiver
			}
			if m.runBytes-m.asked >= congestedEvery {
				// The congestion may have ended with the subscription, and InterestChanged comes later.
				if to := m.cfg.DeliverSubject; m.env.Sink.Congested(to) || m.congested && !m.env.Sink.Listens(to, m.cfg.DeliverGroup) {
					m.hold, m.congested = now+congestedWait, true
					return stopHold
				}
				m.asked, m.congested = m.runBytes, false
			}
		} else if m.wait.len() == 0 {
			return stopReceiver
		}
		msg, attempt, stop := m.peek(now)
		if msg == nil {
			return stop
		}
		if expired != nil && expired(msg) {
			return stopExpired
		}
		n += skipCost(previous, msg.Seq)
		previous = msg.Seq
		size, stop := m.send(now, msg, attempt)
		if size == 0 {
			return stop
		}
		m.runBytes += size
	}
}

// skipCost returns how much the sequences between two deliveries count towards pumpMsgs. If from is 0,
// there is no earlier delivery.
func skipCost(from, to uint64) int {
	if from == 0 || from == to {
		return 0
	}
	between := max(from, to) - min(from, to) - 1
	return int(min(between, maxSkipCost))
}

// peek returns the next message and its attempt number, or nil and the reason to stop.
func (m *Machine) peek(now int64) (*storage.Message, uint64, int) {
	for {
		seq := m.rdq.peek()
		if seq == 0 {
			break
		}
		attempt := m.redeliv[seq] + 2
		if m.cfg.MaxDeliver > 0 && attempt > uint64(m.cfg.MaxDeliver) {
			m.exhaust(now, seq)
			continue
		}
		msg, err := m.env.Messages.Load(seq)
		if m.skippable(err) {
			if p, ok := m.pend[seq]; ok {
				m.lost(seq, p)
			}
			m.rdq.remove(seq)
			continue
		}
		if err != nil {
			return nil, 0, stopError
		}
		m.ahead, m.aheadAt = append(m.ahead[:0], msg), 0
		return &m.ahead[0], attempt, 0
	}
	if m.cfg.AckPolicy != api.AckNone && m.cfg.MaxAckPending > 0 && len(m.pend) >= m.cfg.MaxAckPending {
		return nil, 0, stopPending
	}
	for m.skip.len() > 0 {
		msg, err := m.env.Messages.Load(m.skip.first())
		if err == nil {
			m.ahead, m.aheadAt = append(m.ahead[:0], msg), 0
			return &m.ahead[0], 1, 0
		}
		if !m.skippable(err) {
			return nil, 0, stopError
		}
		m.npc--
		m.skip.removeThrough(m.skip.first())
		if m.skip.len() == 0 {
			m.sseq = max(m.sseq, m.resume)
		}
	}
	if m.aheadAt < len(m.ahead) {
		if msg := &m.ahead[m.aheadAt]; msg.Seq >= m.sseq {
			return msg, 1, 0
		}
	}
	if err := m.fill(); errors.Is(err, storage.ErrSlow) {
		return nil, 0, stopBudget
	} else if err != nil {
		return nil, 0, stopError
	}
	if len(m.ahead) == 0 {
		// Move past the stream's end, so that the messages which the filter rejected are not
		// scanned again.
		m.sseq = max(m.sseq, m.env.Messages.State().Last+1)
		m.npc = 0
		m.pace = m.pace && m.sseq <= m.paceEnd
		return nil, 0, stopEnd
	}
	return &m.ahead[0], 1, 0
}

// skippable reports whether err means that a message is permanently unavailable, so that delivery
// must skip it. If the message is damaged on disk, skippable also publishes an advisory.
func (m *Machine) skippable(err error) bool {
	if seq, ok := storage.Damaged(err); ok {
		m.advise(api.AdvisoryTerminated, api.AdvisoryTerminatedSubject, api.ConsumerAdvisory{
			StreamSeq: seq, Reason: ReasonDamaged,
		})
		return true
	}
	return errors.Is(err, storage.ErrNotFound)
}

// fill reads the next messages from the store and skips damaged ones.
func (m *Machine) fill() error {
	for {
		err := m.read()
		seq, damaged := storage.Damaged(err)
		switch {
		case !damaged || seq < m.sseq:
			return err
		case len(m.ahead) > 0:
			return nil // deliver the messages before the damaged one first
		}
		m.skippable(err)
		m.sseq = seq + 1
		m.npc = max(m.npc-1, 0)
		m.dirty = true
	}
}

// read reads the next messages from the store.
func (m *Machine) read() error {
	clear(m.ahead)
	m.ahead, m.aheadAt = m.ahead[:0], 0
	st := m.env.Messages.State()
	if m.sseq > st.Last {
		return nil
	}
	m.want, m.aheadSize = readAhead, 0
	if !m.cfg.Push() {
		m.want = min(m.want, m.wait.total)
	}
	if m.cfg.AckPolicy != api.AckNone && m.cfg.MaxAckPending > 0 {
		m.want = min(m.want, m.cfg.MaxAckPending-len(m.pend))
	}
	if (len(m.filter.Patterns) == 0 || m.likely) && m.want > 1 {
		if err := m.env.Messages.Range(m.sseq, m.collect); err != nil || len(m.ahead) > 0 {
			return err
		}
	}
	msg, err := m.loadNext()
	if errors.Is(err, storage.ErrEOF) || errors.Is(err, storage.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	m.ahead = append(m.ahead, msg)
	return nil
}

// send delivers msg and returns its size. If it cannot, it returns 0 and the reason to stop.
func (m *Machine) send(now int64, msg *storage.Message, attempt uint64) (int, int) {
	seq := msg.Seq
	if attempt == 1 {
		m.npc--
	}
	undo := func() {
		if attempt == 1 {
			m.npc++
		}
	}
	b := append(m.buf[:0], m.ackPrefix...)
	b = strconv.AppendUint(b, attempt, 10)
	b = append(b, '.')
	b = strconv.AppendUint(b, seq, 10)
	b = append(b, '.')
	b = strconv.AppendUint(b, m.dseq, 10)
	b = append(b, '.')
	b = strconv.AppendInt(b, msg.Time, 10)
	b = append(b, '.')
	b = strconv.AppendUint(b, uint64(max(m.npc, 0)), 10)
	m.buf = b

	if m.cfg.HeadersOnly {
		m.msgHdr = appendHeader(m.msgHdr[:0], msg.Header, "Nats-Msg-Size", strconv.Itoa(len(msg.Data)))
		msg.Header, msg.Data = m.msgHdr, nil
	}
	size := len(msg.Subject) + len(b) + len(msg.Header) + len(msg.Data)

	// Check the replay pace and the rate limit before choosing a pull request, so that the choice
	// never has to be undone.
	if m.pace && m.paceLast != 0 && attempt == 1 {
		if gap := msg.Time - m.paceLast; gap > int64(time.Millisecond) && now < m.paceAt+gap {
			m.hold = m.paceAt + gap
			undo()
			return 0, stopHold
		}
	}
	if at := m.rate.allow(size, now); at != 0 {
		m.hold = at
		undo()
		return 0, stopHold
	}

	subject := m.cfg.DeliverSubject
	var r *request
	if subject == "" {
		r = m.pick(now, size)
		if r == nil {
			undo()
			if m.hold != 0 {
				return 0, stopHold
			}
			return 0, stopReceiver
		}
		subject = r.reply
		if m.pinID != "" {
			msg.Header = appendHeader(nil, msg.Header, "Nats-Pin-Id", m.pinID)
		}
	}

	m.rate.take(size)
	if attempt == 1 {
		m.paced(msg.Time, now)
	}
	m.addToRun(seq, attempt)
	m.setDelivered(seq, m.dseq, attempt, now, msg.Time)
	if m.retain && !m.durable && m.cfg.AckPolicy == api.AckNone {
		m.acked = append(m.acked, seq)
	}
	m.dirty = true
	m.idle = max(m.idle, now)
	m.hbAt = now + span(m.cfg.Heartbeat)
	if m.durable && m.cfg.MaxDeliver > 0 && attempt >= uint64(m.cfg.MaxDeliver) {
		m.env.Sink.Withhold()
	}
	m.env.Sink.Deliver(subject, b, msg)
	m.aheadAt++

	if r != nil {
		if m.serve(now, r, size) {
			if r.bytes > 0 {
				m.status(subject, "409 Batch Completed", r.n, r.bytes)
			}
			m.wait.release(r)
		}
	}
	if m.maxOut > 0 {
		n := len(subject) + len(b) + len(msg.Header) + len(msg.Data)
		m.out += n
		switch {
		case m.fcID == "" && m.out > m.maxOut/2:
			m.askFlow()
		case m.fcID != "" && m.out-m.fcSize >= m.maxOut:
			m.fcSize += n
		}
		m.flowDelivered(now)
	}
	return max(size, 1), 0
}

// addToRun adds a delivery to the log record that the current call of deliver is building.
func (m *Machine) addToRun(seq, attempt uint64) {
	if !m.durable {
		return
	}
	if n := len(m.run.Ranges); n > 0 {
		if r := &m.run.Ranges[n-1]; r.Attempt == attempt && r.First+r.Count == seq {
			r.Count++
			return
		}
	}
	m.run.Ranges = append(m.run.Ranges, command.Range{First: seq, Count: 1, Attempt: attempt})
}

// flush writes one log record for the deliveries that have none yet.
func (m *Machine) flush(now int64) {
	clear(m.ahead)
	m.ahead, m.aheadAt = m.ahead[:0], 0
	if len(m.run.Ranges) > 0 {
		m.rev++
		m.run.Rev = m.rev
		m.cmd = m.run.Append(m.cmd[:0])
		m.run.Ranges = m.run.Ranges[:0]
		m.env.Sink.Record(m.cmd, "")
	}
	m.run.DSeq = m.dseq
	if len(m.acked) > 0 {
		for _, seq := range m.acked {
			m.env.Sink.Acked(seq, false)
		}
		m.acked = m.acked[:0]
	}
}

// exhaust ends the attempts to deliver a message.
func (m *Machine) exhaust(now int64, seq uint64) {
	if len(m.run.Ranges) > 0 {
		m.flush(now) // keep the records in the order of events
	}
	n := m.redeliv[seq] + 1
	m.setExhausted(seq)
	m.record(command.KindConsumerExhausted, seq, 0, now, "")
	m.advise(api.AdvisoryMaxDeliver, api.AdvisoryMaxDeliverSubject, api.ConsumerAdvisory{StreamSeq: seq, Deliveries: n})
}

// appendHeader appends to dst the header block hdr (which may be empty) with
// one more line.
func appendHeader(dst, hdr []byte, key, value string) []byte {
	if len(hdr) < 2 {
		dst = append(dst, "NATS/1.0\r\n"...)
	} else {
		dst = append(dst, hdr[:len(hdr)-2]...)
	}
	dst = append(dst, key...)
	dst = append(dst, ": "...)
	dst = append(dst, value...)
	return append(dst, "\r\n\r\n"...)
}

// heartbeat sends a heartbeat to subject. It carries the consumer's position, and the ID of the
// flow control request that is still unanswered, if there is one.
func (m *Machine) heartbeat(subject string) {
	h := append(m.hdr[:0], "NATS/1.0 100 Idle Heartbeat\r\nNats-Last-Consumer: "...)
	h = strconv.AppendUint(h, m.dseq-1, 10)
	h = append(h, "\r\nNats-Last-Stream: "...)
	h = strconv.AppendUint(h, m.sseq-1, 10)
	h = append(h, "\r\n"...)
	if m.paused && m.feedsCopy() {
		h = append(h, api.HeaderPaused+": true\r\n"...)
	}
	h = m.appendRemoved(h)
	if m.fcID != "" {
		h = append(h, "Nats-Consumer-Stalled: "...)
		h = append(h, m.fcID...)
		h = append(h, "\r\n"...)
	}
	m.hdr = append(h, "\r\n"...)
	m.env.Sink.Status(subject, "", m.hdr)
}

// askFlow sends a flow control request.
func (m *Machine) askFlow() {
	m.fcCount++
	id := m.fcCount // the ID only has to differ from those of earlier requests
	if m.cfg.AckPolicy == api.AckFlowControl {
		// Add the creation time to make the ID unique. The response may also reach a consumer of
		// the same name in another account or domain, where it must acknowledge nothing.
		id += uint64(m.created.UnixNano())
	}
	m.fcID = "$JS.FC." + m.env.AckScope + m.env.Stream.Name + "." + m.name + "." + strconv.FormatUint(id, 36)
	m.fcSize = m.out
	h := m.appendRemoved([]byte("NATS/1.0 100 FlowControl Request\r\n"))
	m.env.Sink.Status(m.cfg.DeliverSubject, m.fcID, append(h, "\r\n"...))
}

// appendRemoved appends the line of [api.HeaderRemoved] if a mirror or a source has missed messages.
func (m *Machine) appendRemoved(h []byte) []byte {
	if m.removed <= 0 || !m.feedsCopy() {
		return h
	}
	h = strconv.AppendInt(append(h, api.HeaderRemoved+": "...), m.removed, 10)
	m.removed = 0
	return append(h, "\r\n"...)
}

// FlowReply processes a flow control response, whose subject [ParseFlow] accepts. It means that
// the client has processed all earlier deliveries. through is the stream sequence that the response
// names, or 0. Call Pump afterwards.
func (m *Machine) FlowReply(now time.Time, subject string, through uint64) {
	if subject == "" || subject != m.fcID {
		return
	}
	m.maxOut = min(2*m.maxOut, fcLimit)
	m.out = max(m.out-m.fcSize, 0)
	m.fcID, m.fcSize = "", 0
	m.flowAck(now.UnixNano(), through)
}

// InterestChanged tells a push consumer whether its deliver subject has a subscriber. Call Pump
// afterwards.
func (m *Machine) InterestChanged(now time.Time, interest bool) {
	if !m.live || !m.cfg.Push() || m.active == interest {
		return
	}
	m.active = interest
	m.idle = now.UnixNano()
	m.hbAt = now.UnixNano() + span(m.cfg.Heartbeat)
}

// maxLate is the largest timer delay that replay at the original pace compensates for.
const maxLate = int64(20 * time.Millisecond)

// paced keeps the schedule for replay policy "original" after a message's first delivery. The wait
// for the next message counts from when this one was due, so that timer delays do not accumulate.
// If this one was more than maxLate late, the wait counts from now.
func (m *Machine) paced(stored, now int64) {
	due := m.paceAt + stored - m.paceLast
	if m.paceLast == 0 || due > now || now-due > maxLate {
		due = now
	}
	m.paceLast, m.paceAt = stored, due
}
