package link

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"

	"petiole/sync/frame"
)

// An edge asks its hub, whose refusals it gets as they are; a hub tells its edges.
func TestAsk(t *testing.T) {
	r := newRig(t)
	r.hub.Close()
	large := bytes.Repeat([]byte("x"), 1<<20)
	hub, err := NewHub(HubOptions{
		Config: r.hub.conf, Sink: r.sink,
		Answer: func(_ context.Context, id *Identity, about string, data []byte) ([]byte, error) {
			if about != "account" {
				return nil, &frame.Error{Code: frame.CodeDenied, Text: "nothing is known about " + about}
			}
			return append([]byte(id.User+" asks for "+string(data)+": "), large...), nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := hub.Start(); err != nil {
		t.Fatal(err)
	}
	defer hub.Close()
	told := make(chan string, 1)
	e := r.edge(t, "quic://"+hub.Addr().String(), func(o *EdgeOptions) {
		o.Answer = func(_ context.Context, about string, data []byte) ([]byte, error) {
			told <- about + " " + string(data)
			return nil, nil
		}
	})
	got, err := e.Ask(t.Context(), "account", []byte("A")) // waits for the connection
	if want := "edge asks for A: "; err != nil || !strings.HasPrefix(string(got), want) || len(got) != len(want)+len(large) {
		t.Errorf("%d octets, %v", len(got), err)
	}
	var fe *frame.Error
	if _, err := e.Ask(t.Context(), "weather", nil); !errors.As(err, &fe) || fe.Code != frame.CodeDenied || fe.Text != "nothing is known about weather" {
		t.Errorf("a refusal is %v", err)
	}
	hub.Tell("changed", []byte("A"))
	if got := <-told; got != "changed A" {
		t.Errorf("told %q", got)
	}
	hub.Close()
	until(t, "disconnected", func() bool { return !e.Status().Connected })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := e.Ask(ctx, "account", nil); !errors.Is(err, ErrNoLink) || !errors.Is(err, context.Canceled) {
		t.Errorf("without a hub: %v", err)
	}
}

// Whoever asks too much is told so, and the connection lives on.
func TestAskedTooMuch(t *testing.T) {
	answering, free := make(chan struct{}), make(chan struct{})
	d := newDialogue(newOutbox(nil, nil), maxAnswer, func(context.Context, string, []byte) ([]byte, error) {
		answering <- struct{}{}
		<-free
		return []byte("late"), nil
	})
	_, content, err := frame.NewReader(bytes.NewReader((&frame.Ask{ID: 7}).Append(nil)), 0).Next(nil)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	start := func(fn func() error) { go func() { done <- fn() }() }
	for range maxAsked {
		if err := d.request(t.Context(), content, start); err != nil {
			t.Fatal(err)
		}
		<-answering
	}
	if err := d.request(t.Context(), content, start); err != nil {
		t.Fatal(err)
	}
	_, content, err = frame.NewReader(bytes.NewReader(d.out.buf), 0).Next(nil)
	if err != nil {
		t.Fatal(err)
	}
	if a, err := frame.DecodeAnswer(content); err != nil || a.ID != 7 || a.Error.Code != frame.CodeBusy {
		t.Errorf("%+v, %v", a, err)
	}
	close(free)
	for range maxAsked {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

// What the other end would not take is not sent: it would end the link, again and again.
func TestAskTooLarge(t *testing.T) {
	answer := func(_ context.Context, _ *Identity, about string, data []byte) ([]byte, error) {
		if about == "much" {
			return make([]byte, maxAnswer), nil
		}
		return data[:1], nil
	}
	r := newRigWith(t, func(h *Hub) { h.answer = answer })
	e := r.edge(t, r.url(), nil)
	if _, err := e.Ask(t.Context(), "account", make([]byte, controlLimit/2)); err != nil {
		t.Error(err)
	}
	if _, err := e.Ask(t.Context(), "account", make([]byte, controlLimit)); err == nil || errors.Is(err, ErrNoLink) {
		t.Errorf("a large question: %v", err)
	}
	var fe *frame.Error
	if _, err := e.Ask(t.Context(), "much", []byte("A")); !errors.As(err, &fe) || fe.Code != frame.CodeTooLarge {
		t.Errorf("a large answer: %v", err)
	}
	r.stream.addN(10, 10)
	r.sink.waitCount(t, "PLANT", 10)
	if n := e.Status().Connects; n != 1 {
		t.Errorf("connected %d times", n)
	}
}

// Answers that a slow line has not taken yet are no reason to give it up.
func TestAnswersWait(t *testing.T) {
	var ended error
	out := newOutbox(nil, func(err error) { ended = err })
	d := newDialogue(out, maxAnswer, func(context.Context, string, []byte) ([]byte, error) { return make([]byte, maxOutbox+1), nil })
	_, content, err := frame.NewReader(bytes.NewReader((&frame.Ask{ID: 7}).Append(nil)), 0).Next(nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 100 {
		if err := d.request(t.Context(), content, func(fn func() error) { _ = fn() }); err != nil {
			t.Fatal(err)
		}
	}
	out.add(func(b []byte) []byte { return frame.AppendPong(b, nil) })
	if ended != nil {
		t.Errorf("the link has ended: %v", ended)
	}
	if n := len(out.buf); n > 10*maxAnswer {
		t.Errorf("%d octets wait", n)
	}
}
