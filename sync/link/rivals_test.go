package link

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// muteHub returns a socket that answers nothing on its own, and a target for it.
func muteHub(t *testing.T) (*net.UDPConn, *target) {
	t.Helper()
	hub, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { hub.Close() })
	to, err := newTarget("quic://"+hub.LocalAddr().String(), &ClientTLS{})
	if err != nil {
		t.Fatal(err)
	}
	return hub, to
}

// awaitAttempts returns the source addresses of n attempts.
func awaitAttempts(t *testing.T, hub *net.UDPConn, n int) map[string]net.Addr {
	t.Helper()
	from := map[string]net.Addr{}
	hub.SetReadDeadline(time.Now().Add(time.Minute))
	for len(from) < n {
		_, addr, err := hub.ReadFrom(make([]byte, 2*packetSize))
		if err != nil {
			t.Fatalf("%d of %d attempts came: %v", len(from), n, err)
		}
		from[addr.String()] = addr
	}
	return from
}

// answerAttempts sends one packet to each of n attempts.
func answerAttempts(t *testing.T, hub *net.UDPConn, n int) {
	t.Helper()
	for _, addr := range awaitAttempts(t, hub, n) {
		if _, err := hub.WriteTo([]byte{0}, addr); err != nil {
			t.Fatal(err)
		}
	}
}

// keepDialing makes attempts that never time out, until the test ends.
func keepDialing(t *testing.T, targets ...*target) {
	e := &Edge{
		conf:    EdgeConfig{Timing: Timing{Attempt: time.Hour, Reconnect: 20 * time.Millisecond}},
		targets: targets, log: slog.New(slog.DiscardHandler), troubles: troubles{},
	}
	var wg sync.WaitGroup
	wg.Go(func() { _, _ = e.connect(t.Context()) })
	t.Cleanup(wg.Wait)
}

// An address that answers and then stalls does not hold up the name's other addresses.
func TestStalledAddressDelaysNoOther(t *testing.T) {
	stalled, to := muteHub(t)
	other, _ := muteHub(t)
	var answered atomic.Bool
	to.starved = time.Hour
	to.resolve = func(ctx context.Context, addr string) (*net.UDPAddr, error) {
		if answered.Load() {
			addr = other.LocalAddr().String()
		}
		return resolve(ctx, addr)
	}
	keepDialing(t, to)
	answerAttempts(t, stalled, 1)
	answered.Store(true)
	awaitAttempts(t, other, 5)
}

// An edge that lacks processor time does not wait for a dead URL before it tries the next.
func TestStarvedEdgeTriesEachURL(t *testing.T) {
	first, a := muteHub(t)
	second, b := muteHub(t)
	a.starved, b.starved = -time.Hour, -time.Hour // every timer is late
	keepDialing(t, a, b)
	awaitAttempts(t, first, 1)
	awaitAttempts(t, second, 1)
}

// The first packet from the hub ends the edge's other attempts, long before a handshake does.
func TestFirstAnswerEndsOtherAttempts(t *testing.T) {
	hub, to := muteHub(t)
	e := &Edge{conf: EdgeConfig{Timing: Timing{Attempt: time.Minute}}}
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
	answerAttempts(t, hub, attempts)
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
}
