package mqtt

import (
	"context"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
)

// slowSession is a persistent session whose records become durable only when the test says so.
// test/sim/storage runs the real one.
type slowSession struct {
	mqttsession.Service
	mqttsession.Conn
	t     *testing.T
	state mqttsession.State

	mu       sync.Mutex
	flights  []mqttsession.Delivery
	fetched  int
	updates  []mqttsession.Update
	awaiting []func(error)
}

func (r *rig) resume(v packet.Version, connect mqtttest.Connect, open []mqttsession.Inbound, flights ...mqttsession.Delivery) (*mqtttest.Client, *slowSession) {
	s := &slowSession{t: r.t, state: mqttsession.State{Present: true, Persistent: true, Epoch: 9, Open: open}, flights: flights}
	r.UseSessions(s)
	connect.Resume = true
	return r.dial(v, connect), s
}

func (s *slowSession) Connect(context.Context, string, *mqttsession.Connect, mqttsession.Client) (mqttsession.Conn, *mqttsession.State, error) {
	return s, &s.state, nil
}

func (s *slowSession) Close(mqttsession.Close) {}

func (s *slowSession) Fetch(n int) ([]mqttsession.Delivery, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := s.flights[s.fetched:min(s.fetched+n, len(s.flights))]
	s.fetched += len(list)
	return list, nil
}

func (s *slowSession) Refetch(packets []uint16) ([]mqttsession.Delivery, error) {
	d := s.flights[packets[0]-1]
	d.Dup = true
	return []mqttsession.Delivery{d}, nil
}

func (s *slowSession) Update(u *mqttsession.Update, done func(error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.updates = append(s.updates, *u); done != nil {
		s.awaiting = append(s.awaiting, done)
	}
}

// commit checks the records that were proposed since the last call, and ends them with err.
func (s *slowSession) commit(err error, want ...mqttsession.Update) {
	s.t.Helper()
	synctest.Wait()
	s.mu.Lock()
	got, awaiting := s.updates, s.awaiting
	s.updates, s.awaiting = nil, nil
	s.mu.Unlock()
	if !reflect.DeepEqual(got, want) {
		s.t.Fatalf("the records are %+v, want %+v", got, want)
	}
	for _, done := range awaiting {
		done(err)
	}
}

func exactlyOnce(id uint16, payload string) []byte {
	return mqtttest.Message{Topic: "a", Payload: payload, QoS: 2, ID: id}.Encode(packet.V5)
}

func opened(id uint16, epoch, count uint64, payload string) mqttsession.Inbound {
	return mqttsession.Inbound{Packet: id, Epoch: epoch, Count: count, Hash: HashPublish([]byte("a"), []byte(payload), nil)}
}

func queued(id uint16, qos byte) mqttsession.Delivery {
	return mqttsession.Delivery{Subject: "a", Packet: id, QoS: qos}
}

func TestQoS2FromClientWaitsForItsRecords(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		sequences := make(chan [4]uint64, 9)
		if _, err := r.broker.Account().Rehandle(nil, []string{"a"}, func(m *broker.Msg) {
			part, _ := m.Join("S")
			p := part.Producer()
			sequences <- [4]uint64{p.Epoch, p.Seq, p.FloorEpoch, p.FloorSeq}
			part.Stored()
		}); err != nil {
			t.Fatal(err)
		}
		heard := r.listen("a")
		c, s := r.resume(packet.V5, mqtttest.Connect{}, []mqttsession.Inbound{opened(1, 8, 5, "repeat"), opened(2, 8, 6, "forgotten"), opened(5, 8, 7, "again")})

		c.Send(exactlyOnce(1, "repeat"), exactlyOnce(2, "new"), exactlyOnce(3, "new"))
		c.Quiet(time.Second)
		equal(t, "messages in the stream before the record", len(sequences), 0)
		s.commit(nil, mqttsession.Update{Opened: []mqttsession.Inbound{opened(2, 9, 1, "new"), opened(3, 9, 2, "new")}})
		for i, want := range [][4]uint64{{8, 5, 8, 5}, {9, 1, 8, 5}, {9, 2, 8, 5}} {
			equal(t, "PUBREC", c.Next().ID, uint16(i+1))
			equal(t, "sequence and floor", <-sequences, want)
		}
		equal(t, "messages that a subscriber gets", len(heard()), 2)

		c.Send(mqtttest.Ack(packet.Pubrel, 1, 0))
		c.Quiet(time.Second)
		c.Send(exactlyOnce(2, "new"), exactlyOnce(5, "again")) // the stream is known to have the first
		equal(t, "sequence and floor before the release is durable", <-sequences, [4]uint64{8, 7, 8, 5})
		c.Answer(packet.Pubrec, 2)
		c.Answer(packet.Pubrec, 5)
		s.commit(nil, mqttsession.Update{Released: []uint16{1}})
		c.Answer(packet.Pubcomp, 1)

		c.Send(exactlyOnce(1, "repeat"))
		s.commit(nil, mqttsession.Update{Opened: []mqttsession.Inbound{opened(1, 9, 3, "repeat")}})
		equal(t, "sequence and floor of a reused identifier", <-sequences, [4]uint64{9, 3, 8, 7})
		c.Answer(packet.Pubrec, 1)

		c.Send(exactlyOnce(4, "late"))
		s.commit(mqttsession.ErrTakenOver, mqttsession.Update{Opened: []mqttsession.Inbound{opened(4, 9, 4, "late")}})
		c.Disconnected(packet.SessionTakenOver)
		equal(t, "messages in the stream after a takeover", len(sequences), 0)
	})
}

func TestQoS2ThatWasNeverRoutedIsNoRepeat(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		c, s := r.resume(packet.V5, mqtttest.Connect{}, []mqttsession.Inbound{opened(1, 8, 5, "repeat")})
		c.Send(exactlyOnce(1, "repeat"), exactlyOnce(2, "new"))
		time.Sleep(time.Minute) // the disk stalls
		s.commit(nil, mqttsession.Update{Opened: []mqttsession.Inbound{opened(2, 9, 1, "new")}}, mqttsession.Update{Released: []uint16{2}})
	})
}

func TestQoS2IsRoutedOnceAcrossTakeovers(t *testing.T) {
	var doubts atomic.Int32
	cluster := Options{Settle: func(context.Context, string, bool) {}, Unsure: func() { doubts.Add(1) }}
	inRig(t, broker.Options{}, cluster, func(t *testing.T, r *rig) {
		heard := r.listen("a")
		epoch := uint64(9)
		resume := func(open ...mqttsession.Inbound) (*mqtttest.Client, *slowSession) {
			epoch++
			s := &slowSession{t: t, state: mqttsession.State{Present: true, Persistent: true, Epoch: epoch, Open: open}}
			r.UseSessions(s)
			return r.dial(packet.V5, mqtttest.Connect{Resume: true}), s
		}
		takeOver := func(c *mqtttest.Client, s *slowSession, id uint16) mqttsession.Inbound {
			in := opened(id, epoch, 1, "sale")
			c.Send(exactlyOnce(id, "sale"))
			s.commit(mqttsession.ErrTakenOver, mqttsession.Update{Opened: []mqttsession.Inbound{in}})
			c.Disconnected(packet.SessionTakenOver)
			s.commit(mqttsession.ErrTakenOver, mqttsession.Update{Released: []uint16{id}})
			return in
		}
		c, s := resume()
		in := takeOver(c, s, 1)
		for _, want := range []int{1, 0} {
			c, s = resume(in)
			c.Send(exactlyOnce(1, "sale"))
			c.Answer(packet.Pubrec, 1)
			equal(t, "messages that a subscriber gets", len(heard()), want)
		}
		time.Sleep(time.Minute)
		equal(t, "doubts after takeovers on this node", doubts.Load(), 0)
		takeOver(c, s, 2)
		time.Sleep(time.Minute)
		equal(t, "doubts after a takeover on another node", doubts.Load(), 1)
	})
}

func TestMessageBeyondALimitOpensNoIdentifier(t *testing.T) {
	for name, m := range map[string]mqtttest.Message{
		"max_payload":         {Topic: "a", Payload: strings.Repeat("x", 1200)},
		"max_control_line":    {Topic: strings.Repeat("x", 4500)},
		"reject_qos2_publish": {Topic: "a"},
	} {
		inRig(t, broker.Options{MaxPayload: 1000}, Options{RejectQoS2: name == "reject_qos2_publish"}, func(t *testing.T, r *rig) {
			c, s := r.resume(packet.V311, mqtttest.Connect{}, nil)
			m.QoS, m.ID = 2, 1
			c.Send(m.Encode(packet.V311))
			c.Closed()
			s.commit(nil)
			equal(t, "the status names "+name, strings.Contains(r.Stats().Stalled.Reason, name), true)
		})
	}
}

func TestNegativePubrecWaitsForItsRelease(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		r.stream("S", "a").set(broker.Rejected, false)
		c, s := r.resume(packet.V5, mqtttest.Connect{}, nil)
		c.Send(exactlyOnce(1, "large"), mqtttest.Message{Topic: "b", QoS: 1, ID: 2}.Encode(packet.V5))
		s.commit(nil, mqttsession.Update{Opened: []mqttsession.Inbound{opened(1, 9, 1, "large")}})
		c.Quiet(time.Second)
		s.commit(nil, mqttsession.Update{Released: []uint16{1}})
		equal(t, "PUBREC", c.Next().Reason, packet.ImplementationError)
		equal(t, "next packet", c.Next().Type, packet.Puback)
		c.Send(exactlyOnce(1, "large"))
		s.commit(mqttsession.ErrUnavailable, mqttsession.Update{Opened: []mqttsession.Inbound{opened(1, 9, 2, "large")}})
		c.Disconnected(packet.ServerBusy)
	})
}

func TestQoS2ToClientWaitsForItsRecords(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		neverSent, perhapsSent := queued(2, 2), queued(3, 2)
		neverSent.Step, perhapsSent.Step, perhapsSent.Dup = mqttsession.StepSkip, mqttsession.StepSkip, true
		c, s := r.resume(packet.V5, mqtttest.Connect{Properties: mqtttest.Int(packet.ReceiveMaximum, 1)}, nil, queued(1, 2), neverSent, perhapsSent, queued(4, 2))
		c.Answer(packet.Publish, 1)
		c.Send(mqtttest.Ack(packet.Pubrec, 1, 0), mqtttest.Ack(packet.Pubrec, 4, 0)) // the second is for a packet that has yet to be resent
		c.Quiet(time.Second)
		s.commit(nil, mqttsession.Update{Received: []uint16{1}})
		c.Answer(packet.Pubrel, 1)
		c.Send(mqtttest.Ack(packet.Pubcomp, 1, 0))
		c.Quiet(time.Second)

		synctest.Wait()
		s.mu.Lock()
		equal(t, "records", len(s.updates), 3)
		var completed, received int
		for _, u := range s.updates { // the read loop and the deliveries propose in any order
			completed, received = completed+len(u.Completed), received+len(u.Received)
		}
		s.updates = nil
		s.mu.Unlock()
		equal(t, "completed and received packets", [2]int{completed, received}, [2]int{2, 1})
		s.commit(nil)
		c.Answer(packet.Pubrel, 3)
		c.Send(mqtttest.Ack(packet.Pubcomp, 3, 0))
		c.Answer(packet.Publish, 4)
	})
}

func TestPersistentSessionResendsOnlyToMQTT3(t *testing.T) {
	inEachVersion(t, broker.Options{}, Options{AckWait: time.Minute}, func(t *testing.T, r *rig, v packet.Version) {
		c, s := r.resume(v, mqtttest.Connect{}, nil, queued(1, 1), queued(2, 2), queued(3, 1))
		for id := range uint16(3) {
			c.Answer(packet.Publish, id+1)
		}
		c.Send(mqtttest.Ack(packet.Pubrec, 2, 0), mqtttest.Ack(packet.Puback, 3, 0))
		s.commit(nil, mqttsession.Update{Received: []uint16{2}, Completed: []uint16{3}})
		c.Answer(packet.Pubrel, 2)
		c.Quiet(59 * time.Second)
		if v != packet.V5 {
			equal(t, "DUP", c.Answer(packet.Publish, 1).Dup, true)
		}
		c.Quiet(30 * time.Second)
	})
}
