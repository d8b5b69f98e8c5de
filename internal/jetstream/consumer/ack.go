package consumer

import (
	"bytes"
	"cmp"
	"encoding/json"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

var (
	ackAck      = []byte("+ACK")
	ackOK       = []byte("+OK")
	ackNak      = []byte("-NAK")
	ackProgress = []byte("+WPI")
	ackNext     = []byte("+NXT")
	ackTerm     = []byte("+TERM")
)

// Ack processes an acknowledgement. ref is its parsed subject (see [ParseAck]) and payload is its
// body. If replyTo is set, it gets a response once the acknowledgement is durable. Call Pump
// afterwards.
func (m *Machine) Ack(now time.Time, ref AckRef, payload []byte, replyTo string) {
	if !m.live || m.cfg.AckPolicy == api.AckNone || ref.Seq == 0 {
		return
	}
	t := now.UnixNano()
	m.idle = max(m.idle, t)
	m.adopt(t, ref)
	switch {
	case len(payload) == 0, bytes.Equal(payload, ackAck), bytes.Equal(payload, ackOK):
		m.sample(t, ref)
		m.ack(command.KindConsumerAck, t, ref.Seq, replyTo)
	case bytes.HasPrefix(payload, ackNext):
		m.sample(t, ref)
		m.ack(command.KindConsumerAck, t, ref.Seq, "")
		m.Next(now, replyTo, payload[len(ackNext):])
	case bytes.HasPrefix(payload, ackNak):
		m.nak(now, ref, payload[len(ackNak):], replyTo)
	case bytes.Equal(payload, ackProgress):
		if _, ok := m.pend[ref.Seq]; ok {
			m.setProgress(ref.Seq, t)
			m.record(command.KindConsumerProgress, ref.Seq, ref.ConsumerSeq, t, replyTo)
		} else {
			m.confirm(ref.Seq, t, replyTo)
		}
	case bytes.HasPrefix(payload, ackTerm):
		m.ack(command.KindConsumerTerm, t, ref.Seq, replyTo)
		m.advise(api.AdvisoryTerminated, api.AdvisoryTerminatedSubject, api.ConsumerAdvisory{
			ConsumerSeq: ref.ConsumerSeq, StreamSeq: ref.Seq, Deliveries: ref.Deliveries,
			Reason: string(bytes.TrimSpace(payload[len(ackTerm):])),
		})
	default:
		m.confirm(ref.Seq, t, replyTo)
	}
}

// confirm responds to replyTo once all earlier records are durable.
func (m *Machine) confirm(seq uint64, t int64, replyTo string) {
	if replyTo != "" {
		m.record(command.KindConsumerAck, seq, 0, t, replyTo)
	}
}

// ack acknowledges a message, and with AckAll also all earlier ones.
func (m *Machine) ack(kind command.Kind, t int64, seq uint64, replyTo string) {
	if seq >= m.sseq && !m.delivered(seq) {
		return // the message was never delivered, so it cannot be acknowledged
	}
	if m.acksAll() {
		if seq <= m.floorS {
			m.confirm(seq, t, replyTo)
			return
		}
		if m.retain {
			// The stream's retention policy must be told of each acknowledged message, so write a
			// separate record for each earlier pending message.
			m.expired = m.expired[:0]
			for _, s := range m.order.q[m.order.head:] {
				if _, ok := m.pend[s]; ok && s < seq {
					m.expired = append(m.expired, s)
				}
			}
			for _, s := range m.expired {
				m.ackOne(kind, t, s, "")
			}
		}
		m.ackOne(kind, t, seq, replyTo)
		return
	}
	_, pending := m.pend[seq]
	_, exhausted := m.redeliv[seq]
	if !pending && !exhausted {
		m.confirm(seq, t, replyTo)
		return
	}
	m.ackOne(kind, t, seq, replyTo)
}

// delivered reports whether the message seq, which must be m.sseq or later, has already been
// delivered. Usually m.sseq is the first undelivered sequence, but a last-per-subject consumer can
// have delivered later ones.
func (m *Machine) delivered(seq uint64) bool { _, ok := m.pend[seq]; return ok }

// Awaits reports whether the live machine has delivered the very message of an acknowledgement, and still
// waits for it. It does not read the store.
func (m *Machine) Awaits(ref AckRef) bool {
	return ref.Time != 0 && m.pend[ref.Seq].stored == ref.Time
}

// MayHaveDelivered reports whether the consumer has passed both sequences of an acknowledgement.
func (m *Machine) MayHaveDelivered(ref AckRef) bool {
	return ref.Seq < m.sseq && ref.ConsumerSeq < m.dseq
}

func (m *Machine) ackOne(kind command.Kind, t int64, seq uint64, replyTo string) {
	dseq := m.pend[seq].dseq
	m.setAcked(seq, t)
	// Use a consumer sequence of at least 1, because Apply ignores a record in which it is 0.
	m.record(kind, seq, max(dseq, 1), t, replyTo)
	if m.retain && !m.durable {
		m.env.Sink.Acked(seq, false)
	}
}

// nak processes a negative acknowledgement. arg holds the optional delay.
func (m *Machine) nak(now time.Time, ref AckRef, arg []byte, replyTo string) {
	t := now.UnixNano()
	if _, ok := m.pend[ref.Seq]; !ok || ref.ConsumerSeq <= m.floorD || ref.ConsumerSeq > m.dseq && !m.inherited.covers(t, ref) {
		m.confirm(ref.Seq, t, replyTo)
		return
	}
	m.advise(api.AdvisoryNak, api.AdvisoryNakSubject, api.ConsumerAdvisory{
		ConsumerSeq: ref.ConsumerSeq, StreamSeq: ref.Seq, Deliveries: ref.Deliveries,
	})
	ts := int64(0) // redeliver immediately
	arg = bytes.TrimSpace(arg)
	if len(arg) > 0 {
		var d time.Duration
		var err error
		if arg[0] == '{' {
			var o api.NakOptions
			err = json.Unmarshal(arg, &o)
			d = o.Delay
		} else {
			d, err = time.ParseDuration(string(arg))
		}
		if err == nil {
			// Shift the start of the ack wait so that it ends after the delay.
			ts = t - m.ackWait(ref.Seq) + span(d)
		}
	}
	m.setNak(ref.Seq, ts)
	m.record(command.KindConsumerNak, ref.Seq, ref.ConsumerSeq, ts, replyTo)
}

// ParseAck parses an acknowledgement subject:
//
//	$JS.ACK.<stream>.<consumer>.<deliveries>.<stream seq>.<consumer seq>.<ns>.<pending>
//
// It also accepts the longer form with domain and account hash before the stream; see
// [ForeignAck]. The returned names alias subj.
func ParseAck(subj string) (stream, consumer string, ref AckRef, ok bool) {
	rest, ok := strings.CutPrefix(subj, "$JS.ACK.")
	if !ok {
		return "", "", AckRef{}, false
	}
	var tok [10]string
	n, start := 0, 0
	for i := 0; i <= len(rest) && n < len(tok); i++ { // the tokens are too short for strings.Cut to pay
		if i == len(rest) || rest[i] == '.' {
			tok[n], start = rest[start:i], i+1
			n++
		}
	}
	t := tok[:n]
	switch {
	case n == 7:
	case n >= 9:
		t = t[2:]
	default:
		return "", "", AckRef{}, false
	}
	ref.Deliveries, _ = parseUint(t[2])
	ref.ViaLeaf = len(t[2]) > 1 && t[2][0] == '0'
	ref.Seq, ok = parseUint(t[3])
	if !ok {
		return "", "", AckRef{}, false
	}
	ref.ConsumerSeq, ok = parseUint(t[4])
	ts, _ := parseUint(t[5])
	ref.Time = int64(ts)
	ref.Pending, _ = parseUint(t[6])
	return t[0], t[1], ref, ok
}

// ParseFlow returns the names in the subject of a flow control response. They alias subj.
//
//	$JS.FC.<stream>.<consumer>.<id>
//	$JS.FC.<domain>.<account hash>.<stream>.<consumer>.<id>
func ParseFlow(subj string) (stream, consumer string, ok bool) {
	if !strings.HasPrefix(subj, "$JS.FC.") {
		return "", "", false
	}
	n := subject.NumTokens(subj)
	if n != 5 && n != 7 {
		return "", "", false
	}
	return subject.Token(subj, n-3), subject.Token(subj, n-2), true
}

// ForeignAck reports whether subj is an acknowledgement that names a domain other than the given one,
// which may be empty. Such a message is for another server's stream, even if a local stream and
// consumer have the same names.
func ForeignAck(subj, domain string) bool {
	rest, ok := strings.CutPrefix(subj, "$JS.ACK.")
	if !ok || strings.Count(rest, ".") < 8 {
		return false
	}
	named, _, _ := strings.Cut(rest, ".")
	return named != cmp.Or(domain, "_")
}

func parseUint(s string) (uint64, bool) {
	if len(s) == 0 || len(s) > 20 {
		return 0, false
	}
	var v uint64
	for i := 0; i < len(s); i++ {
		c := s[i] - '0'
		if c > 9 {
			return 0, false
		}
		v = v*10 + uint64(c)
	}
	return v, true
}
