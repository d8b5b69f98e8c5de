package broker

import (
	"fmt"
	"sync/atomic"
	"testing"
)

// TestRehandle keeps changing a handler's subjects while clients publish to a subject that always
// matches one of them. Each message must be handled once.
func TestRehandle(t *testing.T) {
	s, err := New(Options{NoListen: true})
	if err != nil {
		t.Fatal(err)
	}
	a := s.Account()
	var handled atomic.Int64
	h := func(*Msg) { handled.Add(1) }
	ways := [][]string{{"s.a"}, {"s.*"}, {"s.>", "t"}, {"*.a", "u.>"}}
	subs, err := a.Rehandle(nil, ways[0], h)
	if err != nil {
		t.Fatal(err)
	}
	const publishers = 2
	var published atomic.Int64
	enough, done := make(chan struct{}), make(chan struct{})
	for range publishers {
		go func() {
			defer func() { done <- struct{}{} }()
			p := a.NewPublisher()
			for {
				p.Publish("s.a", "", nil, nil)
				published.Add(1)
				select {
				case <-enough:
					return
				default:
				}
			}
		}()
	}
	for i := range 5000 {
		if subs, err = a.Rehandle(subs, ways[(i+1)%len(ways)], h); err != nil {
			t.Fatal(err)
		}
	}
	close(enough)
	for range publishers {
		<-done
	}
	if handled.Load() != published.Load() {
		t.Errorf("%d of %d messages were handled", handled.Load(), published.Load())
	}
	if now, err := a.Rehandle(subs, []string{"x..y"}, h); err == nil || fmt.Sprint(now) != fmt.Sprint(subs) {
		t.Errorf("a malformed subject: %v, registrations %v", err, now)
	}
	if subs, err = a.Rehandle(subs, nil, h); err != nil || len(subs) != 0 || a.HasInterest("s.a") {
		t.Errorf("without subjects: %v, %v", subs, err)
	}
}
