package consumer

import (
	"cmp"
	"encoding/binary"
	"iter"
	"maps"
	"slices"
	"time"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/natsformat"
	"petiole/storage"
)

// Backup returns the consumer's state in the form of a stream's backup.
func (m *Machine) Backup() (s natsformat.ConsumerState) {
	skew := int64(m.skew())
	s.Exact = &natsformat.ExactState{
		Created: m.created.UnixNano(), LastDelivery: shifted(m.lastDlv, skew), LastAck: shifted(m.lastAck, skew),
		Last: m.lastS, Floor: m.floorS, Resume: m.resume,
		Due: encodeSequences(slices.Values(slices.Sorted(slices.Values(m.rdq.all())))), Lasts: encodeSequences(m.skip.all()),
	}
	if m.dseq == 1 && m.skip.len() > 0 {
		return s // nats-server makes the list of each subject's last message again
	}
	s.Delivered = natsformat.Position{Consumer: m.dseq - 1, Stream: m.lastS}
	s.AckFloor = natsformat.Position{Consumer: min(m.floorD, m.dseq-1), Stream: min(m.floorS, m.lastS)}
	s.Pending, s.Redelivered = make(map[uint64]natsformat.Pending, len(m.pend)), maps.Clone(m.redeliv)
	for seq, p := range m.pend {
		s.Pending[seq] = natsformat.Pending{Sequence: p.dseq, Timestamp: p.ts + skew}
		s.AckFloor.Stream = min(s.AckFloor.Stream, seq-1) // nats-server refuses a pending message below the floor
	}
	return s
}

// shifted moves a time to another clock. The time 0 means never.
func shifted(t, by int64) int64 {
	if t <= 0 {
		return 0
	}
	return max(min(t, maxTime)+by, 1)
}

func encodeSequences(ascending iter.Seq[uint64]) (b []byte) {
	last := uint64(0)
	for seq := range ascending {
		b, last = binary.AppendUvarint(b, seq-last), seq
	}
	return b
}

// decodeSequences returns the listed sequences that pass keep. It stops where the list does not ascend.
func decodeSequences(b []byte, keep func(uint64) bool) (list []uint64) {
	r := varint.NewReader(b)
	for seq := uint64(0); r.Len() > 0; {
		next := seq + r.Uint()
		if next <= seq {
			break
		}
		seq = next
		if keep(seq) {
			list = append(list, seq)
		}
	}
	return list
}

// These bound the counters and the times that a backup may contain, so that none overflows later.
const (
	maxDeliveries = 1 << 62
	maxTime       = 5 << 60
)

// FromBackup returns the machine of a consumer in a backup. The stream's messages must be loaded.
// The state is not trusted: FromBackup drops the parts that contradict it or the stream. mirror is
// set if the messages' timestamps do not say when they arrived.
func FromBackup(cfg *api.ConsumerConfig, c *natsformat.Consumer, mirror bool, now time.Time, env Env) *Machine {
	s, x := &c.State, c.State.Exact
	m := newMachine(cfg.Name, cfg, cmp.Or(c.Created, now), env)
	last, floor := s.Delivered.Stream, s.AckFloor.Stream
	if x != nil {
		last, floor = x.Last, x.Floor
	}
	m.lastS, m.dseq = min(last, env.Messages.State().Last), min(s.Delivered.Consumer, maxDeliveries)+1
	m.sseq, m.floorS, m.floorD = m.lastS+1, min(floor, m.lastS), min(s.AckFloor.Consumer, m.dseq-1)
	if m.dseq == 1 && (x == nil && last == 0 || cfg.OptStartSeq > m.sseq) {
		asOf := c.Created
		if mirror {
			asOf = time.Time{}
		}
		m.sseq = m.startAsOf(asOf)
		m.lastS = m.sseq - 1
	}
	if m.dseq == 1 || cfg.AckPolicy == api.AckNone {
		m.settle()
	} else {
		m.loadPending(s, now.UnixNano())
	}
	if x != nil {
		m.loadExact(x)
	}
	m.schedule()
	return m
}

// startAsOf returns the first sequence of a consumer whose backup has no position. created may be zero.
func (m *Machine) startAsOf(created time.Time) uint64 {
	msgs, patterns := m.env.Messages, m.filter.Patterns
	through := uint64(0) // without a time, assume that the consumer began on the empty stream
	if !created.IsZero() {
		through = max(msgs.SeqAtTime(api.UnixNano(created.Add(1))), 1) - 1
	}
	lastOf := func(pattern string) uint64 {
		if msg, err := msgs.LoadLast(pattern, through); err == nil && through > 0 {
			return msg.Seq
		}
		return 0
	}
	if len(patterns) == 0 {
		patterns = []string{">"}
	}
	switch {
	case m.cfg.DeliverPolicy == api.DeliverNew:
		return through + 1
	case m.cfg.DeliverPolicy == api.DeliverLast:
		seq := uint64(1)
		for _, p := range patterns {
			seq = max(seq, lastOf(p))
		}
		return seq
	case !NeedsLasts(m.cfg, m.env.Stream):
		return m.start(nil)
	}
	var subjects []string
	for _, p := range patterns {
		msgs.Subjects(p, func(name string, s storage.SubjectState) bool {
			if s.First <= through {
				subjects = append(subjects, name)
			}
			return true
		})
	}
	lasts := &Lasts{through: through}
	for _, name := range subjects {
		if seq := lastOf(name); seq > 0 {
			lasts.seqs = append(lasts.seqs, seq)
		}
	}
	slices.Sort(lasts.seqs)
	lasts.seqs = slices.Compact(lasts.seqs)
	return m.start(lasts)
}

func (m *Machine) loadPending(s *natsformat.ConsumerState, now int64) {
	skew := int64(m.skew())
	for seq, p := range s.Pending {
		if seq > 0 && seq <= m.lastS && m.env.Messages.Has(seq) {
			ts := shifted(max(p.Timestamp, 1), -skew) // a NAK's delay puts it into the future
			m.pend[seq] = pending{dseq: min(cmp.Or(p.Sequence, m.floorD+1), m.dseq-1), ts: ts}
			m.floorS, m.lastDlv = min(m.floorS, seq-1), max(m.lastDlv, min(ts, now-skew))
		}
	}
	for seq, n := range s.Redelivered {
		if seq > 0 && seq <= m.lastS && n > 0 && m.env.Messages.Has(seq) {
			m.redeliv[seq] = min(n, maxDeliveries)
		}
	}
	if len(m.pend) == 0 && len(s.Pending) > 0 {
		m.settle()
	}
}

func (m *Machine) loadExact(x *natsformat.ExactState) {
	skew := int64(m.skew())
	m.lastDlv, m.lastAck = shifted(x.LastDelivery, -skew), shifted(x.LastAck, -skew)
	for _, seq := range decodeSequences(x.Due, func(seq uint64) bool { return m.pend[seq].dseq != 0 }) {
		m.rdq.push(seq)
	}
	if m.cfg.DeliverPolicy != api.DeliverLastPerSubject {
		return
	}
	m.resume = min(x.Resume, m.env.Messages.State().Last+1)
	m.skip = newSeqList(decodeSequences(x.Lasts, func(seq uint64) bool { return seq > m.lastS && seq < m.resume && m.env.Messages.Has(seq) }))
	if m.skip.len() == 0 {
		m.sseq = max(m.sseq, m.resume)
	}
}
