package link

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"

	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/session"
)

// An edge's requests get the hub's responses and refusals unchanged. A hub's notices reach its
// edges.
func TestRequest(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		large := bytes.Repeat([]byte("x"), 1<<20)
		r.prepareHub(t, func(o *HubOptions) {
			o.Respond = func(_ context.Context, id *auth.Identity, about string, data []byte) ([]byte, error) {
				if about != "account" {
					return nil, &frame.Error{Code: frame.CodeDenied, Text: "nothing is known about " + about}
				}
				return append([]byte(id.User+" asks for "+string(data)+": "), large...), nil
			}
		})
		hub := r.hub
		told := make(chan string, 1)
		e := r.edge(t, "quic://"+hub.Addr().String(), func(o *EdgeOptions) {
			o.Respond = func(_ context.Context, about string, data []byte) ([]byte, error) {
				told <- about + " " + string(data)
				return nil, nil
			}
		})
		got, err := e.Request(t.Context(), "account", []byte("A")) // waits for the connection
		if want := "edge asks for A: "; err != nil || !strings.HasPrefix(string(got), want) || len(got) != len(want)+len(large) {
			t.Errorf("%d bytes, %v", len(got), err)
		}
		var fe *frame.Error
		if _, err := e.Request(t.Context(), "weather", nil); !errors.As(err, &fe) || fe.Code != frame.CodeDenied || fe.Text != "nothing is known about weather" {
			t.Errorf("a refusal is %v", err)
		}
		hub.Notify("changed", []byte("A"))
		if got := <-told; got != "changed A" {
			t.Errorf("told %q", got)
		}
		hub.Close()
		testwait.Until(t, "disconnected", func() bool { return !e.Status().Connected })
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := e.Request(ctx, "account", nil); !errors.Is(err, session.ErrNoLink) || !errors.Is(err, context.Canceled) {
			t.Errorf("without a hub: %v", err)
		}
	})
}

// A request or response above the peer's limit is not sent, because it would end the link each
// time.
func TestRequestTooLarge(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		answer := func(_ context.Context, _ *auth.Identity, about string, data []byte) ([]byte, error) {
			if about == "much" {
				return make([]byte, session.MaxResponse), nil
			}
			return data[:1], nil
		}
		r.prepareHub(t, func(o *HubOptions) { o.Respond = answer })
		e := r.edge(t, r.url(), nil)
		if _, err := e.Request(t.Context(), "account", make([]byte, session.ControlLimit/2)); err != nil {
			t.Error(err)
		}
		if _, err := e.Request(t.Context(), "account", make([]byte, session.ControlLimit)); err == nil || errors.Is(err, session.ErrNoLink) {
			t.Errorf("a large question: %v", err)
		}
		var fe *frame.Error
		if _, err := e.Request(t.Context(), "much", []byte("A")); !errors.As(err, &fe) || fe.Code != frame.CodeTooLarge {
			t.Errorf("a large answer: %v", err)
		}
		r.stream.AddN(10, 10)
		r.targets.WaitCount(t, "PLANT", 10)
		if n := e.Status().Connects; n != 1 {
			t.Errorf("connected %d times", n)
		}
	})
}
