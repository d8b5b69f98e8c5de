package storage

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
)

// world is the model: the state that the engine should have after some operations. It is written as
// simply as possible and independently of the engine.
type world struct {
	streams map[string]*mstream
}

type mstream struct {
	cfg       api.StreamConfig
	life      int // a creation counter that distinguishes streams of the same name
	msgs      []storage.Message
	last      uint64
	lastTime  int64
	lastLead  int64            // how much later the last timestamp may be
	leads     map[uint64]int64 // the same for each message
	stored    map[uint64]int64 // store time of each published message, on the age clock
	ids       map[string]idEntry
	window    clocks                      // when a message ID was last looked up in the duplicate window
	began     clocks                      // the clocks when the node last started
	positions map[string]command.Position // how far each edge's export is stored, by edge
	consumers map[string]map[uint64]bool  // acknowledged sequences, by consumer name
	hold      *command.Hold               // the state of the stream's export; nil if it has none
	consumed  map[uint64]bool             // in a work queue, the consumed sequences, including those that stay until the hub has them
}

type idEntry struct {
	seq  uint64
	time int64 // when the message was stored, on the steady clock
}

// clocks is one instant on the steady clock, which the duplicate window uses, and on the wall
// clock.
type clocks struct{ steady, wall int64 }

// begin sets each stream's steady clock when the node starts. The clock advances by the wall clock
// time that has passed since the stream last looked up a message ID.
func (w *world) begin(wall int64) {
	for _, s := range w.streams {
		s.began = clocks{wall, wall}
		if s.window.steady != 0 {
			s.began.steady = s.window.steady + max(wall-s.window.wall, 0)
		}
	}
}

// result is an operation's expected response.
type result struct {
	seq     uint64
	dup     bool
	code    uint16 // error code; 0 if none
	removed uint64 // messages removed by a purge
	pos     command.Position
	posErr  error
}

func newWorld() *world { return &world{streams: map[string]*mstream{}} }

func (w *world) clone() *world {
	c := newWorld()
	for name, s := range w.streams {
		n := *s
		n.msgs = slices.Clone(s.msgs)
		n.ids = maps.Clone(s.ids)
		n.stored = maps.Clone(s.stored)
		n.leads = maps.Clone(s.leads)
		n.positions = maps.Clone(s.positions)
		n.consumed = maps.Clone(s.consumed)
		n.consumers = map[string]map[uint64]bool{}
		for k, v := range s.consumers {
			n.consumers[k] = maps.Clone(v)
		}
		c.streams[name] = &n
	}
	return c
}

// create creates a stream. life distinguishes it from earlier streams of the same name.
func (w *world) create(cfg api.StreamConfig, life int) result {
	if w.streams[cfg.Name] == nil {
		w.streams[cfg.Name] = &mstream{
			cfg: cfg, life: life, ids: map[string]idEntry{}, stored: map[uint64]int64{}, leads: map[uint64]int64{},
			positions: map[string]command.Position{}, consumers: map[string]map[uint64]bool{}, consumed: map[uint64]bool{},
		}
	}
	return result{}
}

// pub describes a message to publish.
type pub struct {
	stream, subject string
	id              string
	expLast         int64 // Nats-Expected-Last-Sequence; -1: none
	expSubj         int64 // Nats-Expected-Last-Subject-Sequence; -1: none
	rollup          bool
	time, aged      int64 // the time of the publish on the wall clock, and on the clock by which messages age
	header, data    []byte
}

// block builds the header block.
func (p *pub) block() []byte {
	var b []byte
	add := func(key, format string, v any) {
		if b == nil {
			b = []byte("NATS/1.0\r\n")
		}
		b = fmt.Appendf(b, "%s: "+format+"\r\n", key, v)
	}
	if p.id != "" {
		add(stream.HeaderMsgID, "%s", p.id)
	}
	if p.expLast >= 0 {
		add(stream.HeaderExpectedLastSeq, "%d", p.expLast)
	}
	if p.expSubj >= 0 {
		add(stream.HeaderExpectedSubjSeq, "%d", p.expSubj)
	}
	if p.rollup {
		add(stream.HeaderRollup, "%s", "sub")
	}
	if b != nil {
		b = append(b, "\r\n"...)
	}
	return b
}

func (w *world) publish(p *pub) result {
	s := w.streams[p.stream]
	if s == nil {
		return result{code: api.ErrStreamNotFound.ErrCode}
	}
	m := storage.Message{Time: max(p.time, s.lastTime), Subject: p.subject, Header: p.header, Data: p.data}
	switch {
	case p.expSubj >= 0 && s.lastOf(p.subject) != uint64(p.expSubj), p.expLast >= 0 && s.last != uint64(p.expLast):
		return result{code: api.ErrStreamWrongLastSequence.ErrCode}
	}
	if p.id != "" {
		if now := s.began.steady + p.time - s.began.wall; now > s.window.steady {
			s.window = clocks{now, p.time}
		}
		maps.DeleteFunc(s.ids, func(_ string, e idEntry) bool { return e.time <= s.window.steady-int64(s.cfg.Duplicates) })
		if e, ok := s.ids[p.id]; ok {
			return result{seq: e.seq, dup: true}
		}
	}
	if s.cfg.Discard == api.DiscardNew && s.cfg.MaxMsgs > 0 && len(s.msgs) >= int(s.cfg.MaxMsgs) {
		return result{code: api.ErrStreamStoreFailed.ErrCode}
	}
	if p.time < s.lastTime+s.lastLead-int64(time.Second) { // the clock is behind, so the timestamp gains up to a millisecond
		s.lastLead += int64(time.Millisecond)
	}
	s.append(m)
	s.stored[s.last] = p.aged
	defer s.unwanted()
	if p.id != "" {
		s.ids[p.id] = idEntry{s.last, s.window.steady}
	}
	if p.rollup {
		seq := s.last
		s.remove(func(m *storage.Message) bool { return m.Subject == p.subject && m.Seq < seq })
	}
	s.enforce()
	return result{seq: s.last}
}

func (s *mstream) append(m storage.Message) {
	s.last++
	m.Seq = s.last
	s.lastTime, s.lastLead = m.Time, max(s.lastTime+s.lastLead-m.Time, 0)
	s.leads[m.Seq] = s.lastLead
	s.msgs = append(s.msgs, m)
}

func (s *mstream) lastOf(subject string) uint64 {
	for _, m := range slices.Backward(s.msgs) {
		if m.Subject == subject {
			return m.Seq
		}
	}
	return 0
}

// remove deletes the messages that f selects and returns their number.
func (s *mstream) remove(f func(*storage.Message) bool) uint64 {
	n := len(s.msgs)
	s.msgs = slices.DeleteFunc(s.msgs, func(m storage.Message) bool { return f(&m) })
	return uint64(n - len(s.msgs))
}

func (s *mstream) find(seq uint64) *storage.Message {
	i, ok := slices.BinarySearchFunc(s.msgs, seq, func(m storage.Message, seq uint64) int {
		return int(int64(m.Seq) - int64(seq))
	})
	if !ok {
		return nil
	}
	return &s.msgs[i]
}

func (s *mstream) bytes() (n uint64) {
	for i := range s.msgs {
		n += s.msgs[i].Size()
	}
	return n
}

// enforce removes the messages that exceed the limits.
func (s *mstream) enforce() {
	if limit := s.cfg.MaxMsgsPer; limit > 0 {
		per := map[string]int64{}
		for _, m := range s.msgs {
			per[m.Subject]++
		}
		s.remove(func(m *storage.Message) bool {
			if per[m.Subject] <= limit {
				return false
			}
			per[m.Subject]--
			return true
		})
	}
	if s.cfg.Discard == api.DiscardNew {
		return // with discard new, even lowered limits remove nothing
	}
	drop := 0
	if limit := int(s.cfg.MaxMsgs); limit > 0 && len(s.msgs) > limit {
		drop = len(s.msgs) - limit
	}
	if limit := s.cfg.MaxBytes; limit > 0 {
		n := s.bytes()
		for i := range s.msgs {
			if i >= drop && n <= uint64(limit) {
				break
			}
			n -= s.msgs[i].Size()
			drop = max(drop, i+1)
		}
	}
	s.msgs = slices.Delete(s.msgs, 0, drop)
}

func (w *world) update(cfg api.StreamConfig) result {
	s := w.streams[cfg.Name]
	if s == nil {
		return result{code: api.ErrStreamNotFound.ErrCode}
	}
	s.cfg = cfg
	s.enforce()
	return result{}
}

func (w *world) deleteStream(name string) result {
	if w.streams[name] == nil {
		return result{code: api.ErrStreamNotFound.ErrCode}
	}
	delete(w.streams, name)
	return result{}
}

func (w *world) deleteMsg(name string, seq uint64) result {
	s := w.streams[name]
	if s == nil {
		return result{code: api.ErrStreamNotFound.ErrCode}
	}
	if s.remove(func(m *storage.Message) bool { return m.Seq == seq }) == 0 {
		return result{code: api.ErrSequenceNotFound.ErrCode}
	}
	return result{}
}

func (w *world) purge(name string, req *api.StreamPurgeRequest) result {
	s := w.streams[name]
	if s == nil {
		return result{code: api.ErrStreamNotFound.ErrCode}
	}
	hit := func(m *storage.Message) bool {
		return (req.Sequence == 0 || m.Seq < req.Sequence) && (req.Subject == "" || m.Subject == req.Subject)
	}
	n := uint64(0)
	for i := range s.msgs {
		if hit(&s.msgs[i]) {
			n++
		}
	}
	n -= min(n, req.Keep)
	left := n
	s.remove(func(m *storage.Message) bool {
		if left == 0 || !hit(m) {
			return false
		}
		left--
		return true
	})
	return result{removed: n}
}

func (w *world) ingest(name string, in *command.Ingest) result {
	s := w.streams[name]
	if s == nil {
		return result{posErr: api.ErrStreamNotFound}
	}
	pos, ok := s.positions[in.Edge]
	switch {
	case ok && in.Incarnation < pos.Incarnation:
		return result{pos: pos, posErr: command.ErrStaleIncarnation}
	case ok && in.Incarnation == pos.Incarnation && in.Through <= pos.Through:
		return result{pos: pos}
	case ok && in.Incarnation == pos.Incarnation && in.First != pos.Through+1:
		return result{pos: pos, posErr: command.ErrOutOfOrder}
	case ok && in.Incarnation == pos.Incarnation && in.PrevChain != pos.Chain:
		return result{pos: pos, posErr: command.ErrDiverged}
	case !ok && in.First != in.Base: // the export's first batch was refused, so this one has no position to continue from
		return result{pos: pos, posErr: command.ErrOutOfOrder}
	}
	for _, m := range in.Msgs {
		if in.Annotation.Prefix != "" {
			m.Subject = in.Annotation.Prefix + "." + m.Subject
		}
		if k := in.Annotation; k.Edge != "" {
			m.Header = fmt.Appendf(nil, "NATS/1.0\r\nPetiole-Edge: %s\r\nPetiole-Stream: %s\r\nPetiole-Sequence: %d\r\nPetiole-Time: %s\r\n\r\n",
				k.Edge, k.Stream, m.Seq, time.Unix(0, m.Time).UTC().Format(time.RFC3339Nano))
		}
		s.append(storage.Message{Time: max(m.Time, s.lastTime), Subject: m.Subject, Header: m.Header, Data: m.Data})
		s.enforce()
	}
	pos.Incarnation, pos.Through, pos.Chain = in.Incarnation, in.Through, in.Chain
	pos.Msgs += uint64(len(in.Msgs))
	for _, g := range in.Gaps {
		pos.Gaps += g.Last - g.First + 1
	}
	s.positions[in.Edge] = pos
	return result{pos: pos}
}

func (w *world) createConsumer(name, consumer string) result {
	s := w.streams[name]
	if s == nil {
		return result{code: api.ErrStreamNotFound.ErrCode}
	}
	if s.consumers[consumer] == nil {
		s.consumers[consumer] = map[uint64]bool{}
	}
	return result{}
}

func (w *world) deleteConsumer(name, consumer string) result {
	s := w.streams[name]
	if s == nil || s.consumers[consumer] == nil {
		return result{code: api.ErrConsumerNotFound.ErrCode}
	}
	delete(s.consumers, consumer)
	s.unwanted()
	return result{}
}

func (w *world) ack(name, consumer string, seq uint64) result {
	s := w.streams[name]
	if s == nil || s.consumers[consumer] == nil {
		return result{}
	}
	s.consumers[consumer][seq] = true
	if s.cfg.Retention == api.WorkQueuePolicy {
		s.consumed[seq] = true
		s.release()
	}
	s.unwanted()
	return result{}
}

// unwanted removes the messages of an interest stream that no consumer needs.
func (s *mstream) unwanted() {
	if s.cfg.Retention == api.InterestPolicy {
		s.remove(func(m *storage.Message) bool {
			if s.lacks(m.Seq) {
				return false
			}
			for name, acked := range s.consumers {
				if s.wants(name, m.Subject) && !acked[m.Seq] {
					return false
				}
			}
			return true
		})
	}
}

// wants reports whether a consumer's filter selects a subject. Only consumer C2 of the stream WANT
// has a filter, so many of that stream's messages are needed by consumer C1 alone.
func (s *mstream) wants(consumer, subject string) bool {
	return s.cfg.Name != "WANT" || consumer != "C2" || subject == "want.a" || subject == "want.b"
}

// observed is the state read from the engine.
type observed struct {
	streams map[string]*ostream
}

type ostream struct {
	cfg       api.StreamConfig
	state     storage.State
	msgs      []storage.Message
	positions map[string]command.Position // how far each edge's export is stored, by edge
	consumers map[string]uint64           // number of messages still to acknowledge, by consumer name
	holds     []command.Hold
}

// anybody is a consumer name that stands for any consumer that a stream has ever had.
const anybody = ""

// slack describes the ways in which the engine's state may differ from the model without being
// wrong.
type slack struct {
	// maybe reports whether an acknowledgement was sent but not confirmed, so that it may or may
	// not have taken effect. A checkpoint may contain it even though the log has lost it.
	maybe func(stream string, life int, consumer string, seq uint64) bool
	now   int64 // upper bound of the time on the clock by which messages age; it decides what may have expired
}

// differs describes how the engine's state o differs from the model w, or returns "" if all
// differences are permitted. If adopt is set, it copies the permitted differences into w.
func (w *world) differs(o *observed, sl *slack, adopt bool) string {
	for name := range o.streams {
		if w.streams[name] == nil {
			return fmt.Sprintf("stream %s is there, and should not be", name)
		}
	}
	for name, s := range w.streams {
		os := o.streams[name]
		if os == nil {
			return fmt.Sprintf("stream %s is missing", name)
		}
		if d := s.differs(os, sl, adopt); d != "" {
			return fmt.Sprintf("stream %s: %s", name, d)
		}
	}
	return ""
}

func (s *mstream) differs(o *ostream, sl *slack, adopt bool) string {
	c, oc := &s.cfg, &o.cfg
	if c.Description != oc.Description || c.MaxMsgs != oc.MaxMsgs || c.MaxBytes != oc.MaxBytes || c.MaxMsgsPer != oc.MaxMsgsPer ||
		c.MaxAge != oc.MaxAge || c.Retention != oc.Retention || c.Discard != oc.Discard || !slices.Equal(c.Subjects, oc.Subjects) {
		return fmt.Sprintf("configuration is %+v, want %+v", oc, c)
	}
	if o.state.Last != s.last {
		return fmt.Sprintf("last sequence is %d, want %d", o.state.Last, s.last)
	}
	var gone []uint64
	i := 0
	for k := range s.msgs {
		want := &s.msgs[k]
		if i < len(o.msgs) && o.msgs[i].Seq == want.Seq {
			got := &o.msgs[i]
			i++
			timely := want.Time <= got.Time && got.Time <= want.Time+s.leads[want.Seq]
			if got.Subject != want.Subject || !timely || !bytes.Equal(got.Header, want.Header) || !bytes.Equal(got.Data, want.Data) {
				return fmt.Sprintf("message %d is %s, want %s", got.Seq, show(got), show(want))
			}
			continue
		}
		if i < len(o.msgs) && o.msgs[i].Seq < want.Seq {
			break // report only the first mismatch
		}
		if !s.mayBeGone(want, i == 0, sl) {
			return fmt.Sprintf("message %d (%s) is missing", want.Seq, show(want))
		}
		gone = append(gone, want.Seq)
	}
	if i < len(o.msgs) {
		return fmt.Sprintf("message %d (%s) should not be there", o.msgs[i].Seq, show(&o.msgs[i]))
	}
	first := s.last + 1
	var size uint64
	subjects := map[string]bool{}
	for k := range o.msgs {
		if k == 0 {
			first = o.msgs[0].Seq
		}
		size += o.msgs[k].Size()
		subjects[o.msgs[k].Subject] = true
	}
	st := &o.state
	if n := uint64(len(o.msgs)); st.Msgs != n || st.Bytes != size || st.First != first || st.Subjects != len(subjects) ||
		n > 0 && st.Deleted != st.Last-st.First+1-n {
		return fmt.Sprintf("state is %+v with %d messages from %d on, %d bytes, %d subjects", *st, n, first, size, len(subjects))
	}
	if d := s.heldAs(o.holds); d != "" {
		return d
	}
	if len(o.positions) != len(s.positions) {
		return fmt.Sprintf("%d positions, want %d", len(o.positions), len(s.positions))
	}
	for edge, want := range s.positions {
		got := o.positions[edge]
		if got.Incarnation != want.Incarnation || got.Through != want.Through || got.Chain != want.Chain || got.Msgs != want.Msgs || got.Gaps != want.Gaps {
			return fmt.Sprintf("position of %s is %+v, want %+v", edge, got, want)
		}
	}
	if len(o.consumers) != len(s.consumers) {
		return fmt.Sprintf("consumers %v, want %v", slices.Sorted(maps.Keys(o.consumers)), slices.Sorted(maps.Keys(s.consumers)))
	}
	for name, acked := range s.consumers {
		left, ok := o.consumers[name]
		if !ok {
			return fmt.Sprintf("consumer %s is missing", name)
		}
		var least, most uint64
		for k := range o.msgs {
			if seq := o.msgs[k].Seq; !acked[seq] && !s.consumed[seq] && s.wants(name, o.msgs[k].Subject) {
				most++
				if !sl.maybe(s.cfg.Name, s.life, name, seq) {
					least++
				}
			}
		}
		if left < least || left > most {
			return fmt.Sprintf("consumer %s has %d messages left, want %d to %d of %d", name, left, least, most, len(o.msgs))
		}
	}
	if adopt && len(gone) > 0 {
		s.remove(func(m *storage.Message) bool { return slices.Contains(gone, m.Seq) })
	}
	return ""
}

// mayBeGone reports whether the engine may lack a message that the model has. That is permitted if
// the message is the oldest and has expired, if it was acknowledged in a work queue, or if all
// consumers of an interest stream have acknowledged it.
func (s *mstream) mayBeGone(m *storage.Message, oldest bool, sl *slack) bool {
	if s.cfg.MaxAge > 0 && oldest && s.stored[m.Seq]+int64(s.cfg.MaxAge) <= sl.now {
		return true
	}
	if s.lacks(m.Seq) {
		return false
	}
	if s.cfg.Retention == api.WorkQueuePolicy {
		return sl.maybe(s.cfg.Name, s.life, anybody, m.Seq) // accept any consumer's acknowledgement, because that consumer may have been deleted since
	}
	if s.cfg.Retention == api.InterestPolicy {
		for name, acked := range s.consumers {
			if s.wants(name, m.Subject) && !acked[m.Seq] && !sl.maybe(s.cfg.Name, s.life, name, m.Seq) {
				return false
			}
		}
		return true
	}
	return false
}

// show describes a message in a line.
func show(m *storage.Message) string {
	d := m.Data
	if len(d) > 24 {
		d = d[:24]
	}
	return fmt.Sprintf("%s at %d %q %q, %d bytes", m.Subject, m.Time, strings.ReplaceAll(string(m.Header), "\r\n", "|"), d, len(m.Data))
}
