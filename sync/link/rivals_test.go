package link

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"
)

// The first packet from the hub ends the edge's other attempts, long before a handshake does.
func TestFirstAnswerEndsOtherAttempts(t *testing.T) {
	hub, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer hub.Close()
	to, err := newTarget("quic://"+hub.LocalAddr().String(), &ClientTLS{})
	if err != nil {
		t.Fatal(err)
	}
	e := &Edge{conf: EdgeConfig{Timing: Timing{Attempt: time.Minute}}}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	const attempts = 3
	ended := make(chan error, attempts)
	for range attempts {
		go func() {
			_, err := e.dial(ctx, to, func() {})
			ended <- err
		}()
	}
	from := map[string]net.Addr{}
	hub.SetReadDeadline(time.Now().Add(time.Minute))
	for len(from) < attempts {
		_, addr, err := hub.ReadFrom(make([]byte, 2*packetSize))
		if err != nil {
			t.Fatal(err)
		}
		from[addr.String()] = addr
	}
	for _, addr := range from {
		if _, err := hub.WriteTo([]byte{0}, addr); err != nil {
			t.Fatal(err)
		}
	}
	for range attempts - 1 {
		if err := <-ended; !errors.Is(err, errOvertaken) {
			t.Fatalf("an attempt ended with %v", err)
		}
	}
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("the winner ended with %v", err)
	}
}
