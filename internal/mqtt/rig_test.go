package mqtt

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
)

// rig is a broker that speaks MQTT, without an engine. Its streams are fakes, so that a test decides
// when and how each one answers.
type rig struct {
	*Server
	t *testing.T
}

// inRig runs a test in a bubble.
func inRig(t *testing.T, b broker.Options, o Options, test func(*testing.T, *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newRig(t, b, o)) })
}

// inEachVersion runs a test once for each version of MQTT.
func inEachVersion(t *testing.T, b broker.Options, o Options, test func(*testing.T, *rig, packet.Version)) {
	for _, v := range mqtttest.Versions {
		t.Run(v.String(), func(t *testing.T) {
			inRig(t, b, o, func(t *testing.T, r *rig) { test(t, r, v) })
		})
	}
}

func newRig(t *testing.T, b broker.Options, o Options) *rig {
	b.NoListen = true
	srv, err := broker.New(b)
	if err != nil {
		t.Fatal(err)
	}
	r := &rig{New(srv, o), t}
	r.UseSessions(noSessions{r.Server})
	t.Cleanup(func() {
		if err := srv.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return r
}

func (r *rig) pipe() net.Conn {
	conn, err := r.broker.InProcessMQTT()
	if err != nil {
		r.t.Fatal(err)
	}
	return conn
}

func (r *rig) dial(v packet.Version, connect mqtttest.Connect) *mqtttest.Client {
	r.t.Helper()
	if connect.ClientID == "" {
		connect.ClientID = "client"
	}
	return mqtttest.Dial(r.t, r.pipe(), v, connect)
}

// noSessions admits every client, and publishes its will when the connection is lost.
type noSessions struct{ *Server }

func (s noSessions) Connect(_ context.Context, account string, req *mqttsession.Connect, _ mqttsession.Client) (mqttsession.Conn, *mqttsession.State, error) {
	return &willHolder{srv: s.Server, account: account, will: req.Will}, &mqttsession.State{}, nil
}

func (noSessions) List(context.Context, string) ([]mqttsession.Info, error) { return nil, nil }
func (noSessions) Remove(context.Context, string, string) error             { return mqttsession.ErrNotFound }

type willHolder struct {
	mqttsession.Conn
	srv     *Server
	account string
	will    *mqttsession.Will
}

func (w *willHolder) Close(how mqttsession.Close) {
	if w.will != nil && !how.DropWill {
		w.srv.PublishWill(context.Background(), w.account, w.will)
	}
}

// natsMsg is what a NATS subscriber gets.
type natsMsg struct{ subject, reply, header, data string }

// listen subscribes as a NATS client would. It returns a function that takes the messages so far.
func (r *rig) listen(subject string) func() []natsMsg {
	var mu sync.Mutex
	var got []natsMsg
	_, err := r.broker.Account().Handle(subject, func(m *broker.Msg) {
		mu.Lock()
		defer mu.Unlock()
		got = append(got, natsMsg{string(m.Subject), string(m.Reply), string(m.Header), string(m.Data)})
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return func() (list []natsMsg) {
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		list, got = got, nil
		return list
	}
}

// fakeStream stores messages at once, unless it is told to refuse them or to be slow.
type fakeStream struct {
	mu      sync.Mutex
	refuses broker.Cause
	slow    bool
	parts   []*broker.Part // unanswered, because the stream is slow
	stored  []string
}

func (r *rig) stream(name, subject string) *fakeStream {
	s := new(fakeStream)
	_, err := r.broker.Account().Rehandle(nil, []string{subject}, func(m *broker.Msg) {
		part, store := m.JoinInternal(name) // so that two streams may have one subject
		s.mu.Lock()
		defer s.mu.Unlock()
		switch {
		case !store:
		case s.refuses != 0:
			part.Fail(s.refuses, "the test says so")
		case s.slow:
			s.stored, s.parts = append(s.stored, string(m.Data)), append(s.parts, part)
		default:
			s.stored = append(s.stored, string(m.Data))
			part.Stored()
		}
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return s
}

// set changes how the stream treats later messages.
func (s *fakeStream) set(refuses broker.Cause, slow bool) {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refuses, s.slow = refuses, slow
}

// sync confirms the messages that a slow stream has taken.
func (s *fakeStream) sync() {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, part := range s.parts {
		part.Stored()
	}
	s.parts = nil
}

// has checks the payloads in the stream, given as words.
func (s *fakeStream) has(t *testing.T, want string) {
	t.Helper()
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(s.stored, strings.Fields(want)) {
		t.Fatalf("the stream has %q, want %q", s.stored, want)
	}
}

// failure returns the reason code that a client of version v sees in a PUBACK.
func failure(v packet.Version, reason packet.Reason) packet.Reason {
	if v != packet.V5 {
		return packet.Success
	}
	return reason
}

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %+v, want %+v", what, got, want)
	}
}
