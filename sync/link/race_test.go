package link

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
	"petiole/sync/transport"
)

// muteTransport never completes a handshake. It hands each attempt to the test.
type muteTransport struct {
	transport.Transport
	attempts chan muteAttempt
}

type muteAttempt struct {
	addr   netip.AddrPort
	answer func(crowded bool) bool
}

func (c muteTransport) Dial(ctx context.Context, addr netip.AddrPort, o transport.Options) (transport.Conn, error) {
	select {
	case c.attempts <- muteAttempt{addr, o.Answered}:
	case <-ctx.Done():
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

// await returns the next attempt to a port, and leaves those to other ports unanswered.
func (c muteTransport) await(t *testing.T, port uint16) muteAttempt {
	t.Helper()
	for timeout := time.After(testwait.Patience); ; {
		select {
		case a := <-c.attempts:
			if a.addr.Port() == port {
				return a
			}
		case <-timeout:
			t.Fatalf("no attempt to port %d", port)
		}
	}
}

// muteEdge returns an edge that is not started, whose attempts to the ports never time out.
func muteEdge(t *testing.T, ports ...int) (*Edge, muteTransport) {
	t.Helper()
	mute, conf := muteTransport{attempts: make(chan muteAttempt)}, EdgeConfig{Timing: Timing{Attempt: time.Hour, Reconnect: 20 * time.Millisecond}}
	for _, port := range ports {
		conf.URLs = append(conf.URLs, fmt.Sprint("quic://127.0.0.1:", port))
	}
	e, err := NewEdge(EdgeOptions{Config: conf, Device: linktest.Device(t), Sources: noExports{}, States: noExports{}, Transport: mute})
	if err != nil {
		t.Fatal(err)
	}
	return e, mute
}

// If a host name has several addresses, one that answers and then stalls does not delay attempts to
// the others.
func TestStalledAddressDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, mute := muteEdge(t, 1)
		var answered atomic.Bool
		e.network = &simnet.Override{Lookup: func(_ context.Context, host string) ([]string, error) {
			if answered.Load() {
				host = "127.0.0.2"
			}
			return []string{host}, nil
		}}
		e.Start()
		defer e.Close()
		answered.Store(mute.await(t, 1).answer(false))
		for others, began := 0, time.Now(); others < 5; {
			if mute.await(t, 1).addr.Addr().Unmap().String() == "127.0.0.2" {
				others++
			} else if time.Since(began) > testwait.Patience {
				t.Fatal("no attempt to the other address")
			}
		}
	})
}

// knockCounter counts knocks, and answers none.
type knockCounter struct {
	muteTransport
	knocks *atomic.Int32
}

func (c knockCounter) Knock(context.Context, netip.AddrPort, int, time.Duration) bool {
	c.knocks.Add(1)
	return false
}

// An edge whose handshake waits at a crowded hub does not add knocks to the hub's load.
func TestNoKnocksDuringAHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, mute := muteEdge(t, 1)
		var knocks atomic.Int32
		e.transport, e.conf.Timing.Attempt = knockCounter{mute, &knocks}, time.Second
		e.Start()
		defer e.Close()
		mute.await(t, 1).answer(true)
		time.Sleep(e.conf.Timing.Attempt - time.Millisecond)
		if n := knocks.Load(); n != 0 {
			t.Errorf("%d knocks during the handshake", n)
		}
		time.Sleep(e.conf.Timing.Attempt)
		if knocks.Load() == 0 {
			t.Error("no knocks after the handshake has stalled")
		}
	})
}

// An edge that is short of CPU time still tries the next URL, without waiting for its attempt to a
// dead URL to end.
func TestStarvedEdgeTriesEachURL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, mute := muteEdge(t, 1, 2)
		e.targets[0].starved, e.targets[1].starved = -time.Hour, -time.Hour // the negative threshold makes the edge consider itself short of CPU
		e.Start()
		defer e.Close()
		mute.await(t, 1)
		mute.await(t, 2)
	})
}

// The first packet from the hub ends the edge's other attempts, long before a handshake does.
func TestFirstAnswerEndsOtherAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, mute := muteEdge(t, 1)
		to := e.targets[0]
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		const attempts = 3
		ended := make(chan error, attempts)
		for range attempts {
			go func() {
				_, err := e.dial(ctx, to)
				ended <- err
			}()
		}
		var under []muteAttempt
		for range attempts {
			under = append(under, mute.await(t, 1))
		}
		for i, a := range under {
			if a.answer(false) != (i == 0) {
				t.Errorf("attempt %d: only the first to be answered may go on", i)
			}
		}
		for range attempts - 1 {
			if err := <-ended; !errors.Is(err, errOvertaken) {
				t.Fatalf("an attempt ended with %v", err)
			}
		}
		if _, err := e.dial(ctx, to); !errors.Is(err, errOvertaken) {
			t.Errorf("an attempt beside the handshake ended with %v", err)
		}
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("the winner ended with %v", err)
		}
	})
}
