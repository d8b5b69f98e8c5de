package link

import (
	"context"
	"slices"
	"testing"
	"time"

	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/session"
)

// A feature bit, frame types and topics that the product does not know.
const (
	featureEcho uint64     = 1 << 40
	typeCall    frame.Type = 0x70
	typeEcho    frame.Type = 0x71
)

// echoService sends its peer a frame when the session is ready, echoes the peer's frame, and then
// sends a request. It writes all that it receives to got.
func echoService(s *session.Session, name string, got chan<- string) {
	send := func(t frame.Type, content []byte) {
		s.Send(func(b []byte) []byte { return frame.Append(b, t, content, false) })
	}
	s.Register(session.Service{
		Feature: featureEcho,
		Frames: map[frame.Type]func([]byte) error{
			typeCall: func(content []byte) error { send(typeEcho, content); return nil },
			typeEcho: func(content []byte) error { got <- name + " hears echo of " + string(content); return nil },
		},
		Requests: map[string]session.Responder{
			"name": func(context.Context, string, []byte) ([]byte, error) { return []byte(name), nil },
		},
		Start: func() {
			s.Go(func() error {
				select {
				case <-s.Ready():
				case <-s.Context().Done():
				}
				if !s.Has(featureEcho) {
					got <- name + " is alone"
					return nil
				}
				send(typeCall, []byte(name))
				peer, err := s.Request(s.Context(), "name", nil)
				got <- name + " talks to " + string(peer)
				return err
			})
		},
	})
}

// A service adds frame types and a topic in both directions, beside exports. It stays off unless
// both ends have it.
func TestService(t *testing.T) {
	for _, c := range []struct {
		edge, hub bool
		want      []string
	}{
		{true, true, []string{"edge hears echo of edge", "edge talks to hub", "hub hears echo of hub", "hub talks to edge"}},
		{true, false, []string{"edge is alone"}},
		{false, true, []string{"hub is alone"}},
	} {
		simulate(t, func(t *testing.T, r *rig) {
			events := make(chan string, 10)
			r.prepareHub(t, func(o *HubOptions) {
				if c.hub {
					o.Services = append(o.Services, func(s *session.Session, _ *auth.Identity) { echoService(s, "hub", events) })
				}
			})
			r.stream.AddN(10, 10)
			e := r.edge(t, r.url(), func(o *EdgeOptions) {
				if c.edge {
					o.Services = append(o.Services, func(s *session.Session) { echoService(s, "edge", events) })
				}
			})
			r.targets.WaitCount(t, "PLANT", 10)
			time.Sleep(time.Second)
			var got []string
			for len(events) > 0 {
				got = append(got, <-events)
			}
			if slices.Sort(got); !slices.Equal(got, c.want) || e.Status().Connects != 1 {
				t.Errorf("%d connections, events %q, want %q", e.Status().Connects, got, c.want)
			}
		})
	}
}

// It is a protocol error to send a service's frame without having set that service's feature bit.
func TestFrameWithoutItsFeature(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.prepareHub(t, func(o *HubOptions) {
			o.Services = append(o.Services, func(s *session.Session, _ *auth.Identity) { echoService(s, "hub", make(chan string, 10)) })
		})
		h := r.dialRaw(t)
		h.hello(r)
		h.ctl.Write(frame.Append(nil, typeCall, []byte("x"), false))
		if got := h.closed(); got != frame.CodeProtocol {
			t.Errorf("closed with %v", got)
		}
	})
}
