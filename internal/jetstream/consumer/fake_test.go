package consumer

import (
	"fmt"
	"slices"
	"sort"
	"strings"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// fakeStore is a stream's messages in a slice, by sequence.
type fakeStore struct {
	msgs []storage.Message
	last uint64
	// ranged counts the messages that Range has returned.
	ranged int
}

func (s *fakeStore) append(t int64, subject string, data string) uint64 {
	s.last++
	s.msgs = append(s.msgs, storage.Message{Seq: s.last, Time: t, Subject: subject, Data: []byte(data)})
	return s.last
}

func (s *fakeStore) at(seq uint64) int {
	return sort.Search(len(s.msgs), func(i int) bool { return s.msgs[i].Seq >= seq })
}

func (s *fakeStore) remove(seq uint64) (string, bool) {
	i := s.at(seq)
	if i == len(s.msgs) || s.msgs[i].Seq != seq {
		return "", false
	}
	subj := s.msgs[i].Subject
	s.msgs = slices.Delete(s.msgs, i, i+1)
	return subj, true
}

func (s *fakeStore) State() storage.State {
	st := storage.State{Msgs: uint64(len(s.msgs)), First: s.last + 1, Last: s.last}
	if len(s.msgs) > 0 {
		st.First = s.msgs[0].Seq
		st.Deleted = st.Last - st.First + 1 - st.Msgs
	}
	return st
}

func (s *fakeStore) Has(seq uint64) bool {
	_, err := s.Load(seq)
	return err == nil
}

func (s *fakeStore) Load(seq uint64) (storage.Message, error) {
	i := s.at(seq)
	if i == len(s.msgs) || s.msgs[i].Seq != seq {
		return storage.Message{}, fmt.Errorf("message %d: %w", seq, storage.ErrNotFound)
	}
	return s.msgs[i], nil
}

func (s *fakeStore) LoadNext(f storage.Filter, seq uint64) (storage.Message, error) {
	for _, m := range s.msgs[s.at(seq):] {
		if f.Match(m.Subject) {
			return m, nil
		}
	}
	return storage.Message{}, storage.ErrEOF
}

func (s *fakeStore) TryNext(f storage.Filter, seq uint64) (storage.Message, error) {
	return s.LoadNext(f, seq)
}

func (s *fakeStore) LoadLast(pattern string, limit uint64) (storage.Message, error) {
	for _, m := range slices.Backward(s.msgs) {
		if (limit == 0 || m.Seq <= limit) && storage.MatchSubject(pattern, m.Subject) {
			return m, nil
		}
	}
	return storage.Message{}, storage.ErrNotFound
}

func (s *fakeStore) Range(seq uint64, fn func(storage.Message) bool) error {
	for _, m := range s.msgs[s.at(seq):] {
		s.ranged++
		if !fn(m) {
			break
		}
	}
	return nil
}

func (s *fakeStore) Subjects(pattern string, fn func(string, storage.SubjectState) bool) {
	by := map[string]storage.SubjectState{}
	for _, m := range s.msgs {
		if pattern != "" && !storage.MatchSubject(pattern, m.Subject) {
			continue
		}
		st := by[m.Subject]
		if st.Msgs++; st.First == 0 {
			st.First = m.Seq
		}
		st.Last = m.Seq
		by[m.Subject] = st
	}
	for k, v := range by {
		if !fn(k, v) {
			return
		}
	}
}

func (s *fakeStore) NumPending(f storage.Filter, seq uint64) (n uint64) {
	for _, m := range s.msgs[s.at(seq):] {
		if f.Match(m.Subject) {
			n++
		}
	}
	return n
}

func (s *fakeStore) NumIn(f storage.Filter, spans []storage.Span) (n uint64) {
	for _, span := range spans {
		n += s.NumPending(f, span.First) - s.NumPending(f, span.Last+1)
	}
	return n
}

func (s *fakeStore) SeqAtTime(t int64) uint64 {
	for _, m := range s.msgs {
		if m.Time >= t {
			return m.Seq
		}
	}
	return s.last + 1
}

// delivery is a message that the sink was given.
type delivery struct {
	to  string
	ref AckRef
	msg storage.Message
}

// fakeSink records a machine's effects.
type fakeSink struct {
	out        []delivery
	status     []string // status messages sent, each as "subject: header", with "|" in place of line ends
	records    [][]byte
	replies    []string // reply subjects of acknowledgements that are confirmed once their record is durable
	advisories []api.ConsumerAdvisory
	acked      []string
	deaf       map[string]bool
	busy       map[string]bool
	hook       func() // called after a delivery or an advisory
	leaving    string // its receiver leaves just before Congested answers
}

func (s *fakeSink) Deliver(subject string, reply []byte, m *storage.Message) {
	stream, cons, ref, ok := ParseAck(string(reply))
	if !ok || stream != "S" || cons != "C" {
		panic("bad reply subject " + string(reply))
	}
	c := *m
	c.Header = slices.Clone(m.Header)
	s.out = append(s.out, delivery{subject, ref, c})
	if s.hook != nil {
		s.hook()
	}
}

func (s *fakeSink) Withhold() {}

func (s *fakeSink) Status(subject, reply string, header []byte) {
	t := subject + ": " + strings.ReplaceAll(string(header), "\r\n", "|")
	if reply != "" {
		t += " reply=" + reply
	}
	s.status = append(s.status, t)
}

func (s *fakeSink) Record(cmd []byte, ackReply string) {
	s.records = append(s.records, slices.Clone(cmd))
	if ackReply != "" {
		s.replies = append(s.replies, ackReply)
	}
}

func (s *fakeSink) Interest(subject string) bool { return !s.deaf[subject] }

func (s *fakeSink) Listens(subject, _ string) bool { return !s.deaf[subject] }

func (s *fakeSink) Congested(subject string) bool {
	if subject == s.leaving {
		s.busy[subject], s.deaf[subject] = false, true
	}
	return s.busy[subject]
}

func (s *fakeSink) Advisory(_ string, a *api.ConsumerAdvisory) {
	s.advisories = append(s.advisories, *a)
	if s.hook != nil {
		s.hook()
	}
}

func (s *fakeSink) Acked(seq uint64, logged bool) {
	s.acked = append(s.acked, fmt.Sprintf("%d/%v", seq, logged))
}

// rig is the test fixture: a consumer "C" of a stream "S", with a simulated clock.
type rig struct {
	skew  func() time.Duration // offset of the wall clock from the rig's clock; nil: none
	t     testing.TB
	st    *fakeStore
	sink  *fakeSink
	cfg   api.StreamConfig
	m     *Machine
	now   time.Time
	seenD int
	seenS int
}

var epoch = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

func newRig(t testing.TB, subjects ...string) *rig {
	r := &rig{
		t: t, st: &fakeStore{}, sink: &fakeSink{deaf: map[string]bool{}, busy: map[string]bool{}}, now: epoch,
		cfg: api.StreamConfig{Name: "S", Subjects: []string{"none.>"}},
	}
	for _, s := range subjects {
		r.st.append(r.now.UnixNano(), s, "data of "+s)
		r.now = r.now.Add(time.Second)
	}
	return r
}

func (r *rig) env() Env {
	return Env{Sink: r.sink, Messages: r.st, Stream: &r.cfg, Skew: r.skew}
}

// start creates the consumer with the API's defaults.
func (r *rig) start(cfg api.ConsumerConfig) *rig {
	r.t.Helper()
	if err := Defaults(&cfg, &r.cfg, Limits{}, false); err != nil {
		r.t.Fatal(err)
	}
	if err := Validate(&cfg, &r.cfg, Limits{}); err != nil {
		r.t.Fatal(err)
	}
	r.m = New("C", &cfg, r.now, r.env())
	r.m.Start(r.now)
	r.pump()
	return r
}

func (r *rig) pump() {
	for r.m.Pump(r.now) {
	}
}

func (r *rig) publish(subjects ...string) {
	for _, s := range subjects {
		seq := r.st.append(r.now.UnixNano(), s, "data of "+s)
		r.m.MsgAppended(seq, s)
	}
	r.pump()
}

func (r *rig) next(reply, req string) {
	r.m.Next(r.now, reply, []byte(req))
	r.pump()
}

// remove removes a message from the stream.
func (r *rig) remove(seq uint64) bool {
	subj, ok := r.st.remove(seq)
	if ok {
		r.m.MsgRemoved(seq, subj)
		r.pump()
	}
	return ok
}

// ack responds to delivery number i.
func (r *rig) ack(i int, payload, reply string) {
	r.m.Ack(r.now, r.sink.out[i].ref, []byte(payload), reply)
	r.pump()
}

// pass advances the clock, calling Tick at each deadline.
func (r *rig) pass(d time.Duration) (dead bool) {
	end := r.now.Add(d)
	for i := 0; ; i++ {
		if i > 10000 {
			r.t.Fatalf("deadline %v does not move", r.m.Deadline())
		}
		at := r.m.Deadline()
		if at.IsZero() || at.After(end) {
			break
		}
		if at.After(r.now) {
			r.now = at
		}
		_, d := r.m.Tick(r.now)
		if d {
			return true
		}
		r.pump()
	}
	r.now = end
	return false
}

// got returns the deliveries since the last call. Each has the form "inbox:sequence", followed by
// "x2" for a second attempt, and so on.
func (r *rig) got() string {
	var out []string
	for _, d := range r.sink.out[r.seenD:] {
		s := fmt.Sprintf("%s:%d", d.to, d.ref.Seq)
		if d.ref.Seq != d.msg.Seq {
			s += "!"
		}
		if d.ref.Deliveries > 1 {
			s += fmt.Sprintf("x%d", d.ref.Deliveries)
		}
		out = append(out, s)
	}
	r.seenD = len(r.sink.out)
	return strings.Join(out, " ")
}

func (r *rig) said() string {
	s := strings.Join(r.sink.status[r.seenS:], "\n")
	r.seenS = len(r.sink.status)
	return s
}

func (r *rig) want(deliveries string) {
	r.t.Helper()
	if g := r.got(); g != deliveries {
		r.t.Fatalf("delivered %q, want %q", g, deliveries)
	}
}

func (r *rig) wantSaid(status string) {
	r.t.Helper()
	if g := r.said(); g != status {
		r.t.Fatalf("said\n%q, want\n%q", g, status)
	}
}

// wantInfo fails the test unless the consumer's positions and counters, formatted as one line of
// text, equal want.
func (r *rig) wantInfo(want string) {
	r.t.Helper()
	in := r.m.Info(r.now)
	g := fmt.Sprintf("delivered %d/%d floor %d/%d ack %d redelivered %d waiting %d pending %d",
		in.Delivered.Consumer, in.Delivered.Stream, in.AckFloor.Consumer, in.AckFloor.Stream,
		in.NumAckPending, in.NumRedelivered, in.NumWaiting, in.NumPending)
	if g != want {
		r.t.Fatalf("info\n%s, want\n%s", g, want)
	}
}

// restart restores a machine from snap, or creates a new one if snap is nil. It replays the log
// into that machine, and then starts it so that it serves clients.
func (r *rig) restart(snap []byte, cfg api.ConsumerConfig) {
	r.t.Helper()
	var m *Machine
	if snap != nil {
		var err error
		if m, err = Restore(snap, r.env()); err != nil {
			r.t.Fatal(err)
		}
	} else {
		m = New("C", &cfg, r.m.Created(), r.env())
	}
	for _, c := range r.sink.records {
		if err := m.Apply(c); err != nil {
			r.t.Fatal(err)
		}
	}
	r.m = m
	m.Start(r.now)
	r.pump()
}
