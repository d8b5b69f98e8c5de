package broker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/testwait"
)

func TestShutdownSendsWhatIsQueued(t *testing.T) {
	s, err := New(Options{Host: "127.0.0.1", Port: -1})
	check(t, err)
	check(t, s.Start())
	r := rawDial(t, s)
	r.send(quiet + "SUB a 1\r\nPING\r\n")
	r.expect("PONG\r\n")
	data := strings.Repeat("x", 1<<20)
	for range 8 {
		s.Account().Publish("a", "", nil, []byte(data))
	}
	end := make(chan error, 1)
	go func() { end <- s.Shutdown(t.Context()) }()
	for range 8 {
		r.expect(fmt.Sprintf("MSG a 1 %d\r\n%s\r\n", len(data), data))
	}
	r.expectEOF()
	_ = r.conn.Close()
	check(t, <-end)
	if _, err := net.Dial("tcp", s.Addr().String()); err == nil {
		t.Error("still listening")
	}
	if err := s.Start(); err == nil {
		t.Error("started again")
	}
}

func TestShutdownCutsOff(t *testing.T) {
	s, err := New(Options{Host: "127.0.0.1", Port: -1})
	check(t, err)
	check(t, s.Start())
	r := rawDial(t, s)
	r.send(quiet + "SUB a 1\r\nPING\r\n")
	r.expect("PONG\r\n")
	for range 20 {
		s.Account().Publish("a", "", nil, make([]byte, 1<<20)) // the client does not read it
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := s.Shutdown(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("error %v", err)
	}
}

// TestChurn lets clients connect, subscribe, unsubscribe and leave while others publish. A
// confirmed subscription must get every later message.
func TestChurn(t *testing.T) {
	s := run(t, Options{})
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for range 2 {
		pub := dial(t, s)
		wg.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				_ = pub.Publish(fmt.Sprintf("churn.%d", i%50), []byte("noise"))
				if i%100 == 0 {
					_ = pub.Flush()
				}
			}
		})
	}
	var workers sync.WaitGroup
	for w := range 4 {
		workers.Go(func() {
			for i := range 25 {
				nc, err := nats.Connect(s.ClientURL(), nats.Timeout(testwait.Patience))
				if err != nil {
					t.Error(err)
					return
				}
				subj := fmt.Sprintf("own.%d.%d", w, i)
				sub, _ := nc.SubscribeSync(subj)
				_, _ = nc.Subscribe("churn.*", func(*nats.Msg) {})
				_, _ = nc.QueueSubscribe("churn.>", "q", func(*nats.Msg) {})
				_ = sub.AutoUnsubscribe(10)
				_ = nc.Flush()
				for range 10 {
					s.Account().Publish(subj, "", nil, []byte("x"))
				}
				for k := range 10 {
					if _, err := sub.NextMsg(testwait.Patience); err != nil {
						t.Errorf("message %d: %v", k, err)
					}
				}
				nc.Close()
			}
		})
	}
	workers.Wait()
	close(stop)
	wg.Wait()
	testwait.Until(t, "subscriptions of clients gone are removed", func() bool { return s.Stats().Subscriptions == 0 })
}
