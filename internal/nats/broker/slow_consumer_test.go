package broker

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/testwait"
)

// TestSlowConsumer floods two clients, of which one does not read.
func TestSlowConsumer(t *testing.T) {
	for name, o := range map[string]Options{
		"pending":  {MaxPayload: 1 << 20, MaxPending: 4 << 20},
		"deadline": {WriteDeadline: 2 * time.Second}, // longer than any scheduling delay of the healthy client
	} {
		t.Run(name, func(t *testing.T) {
			s := run(t, o)
			slow := rawDial(t, s)
			slow.send(quiet + "SUB flood 1\r\nPING\r\n")
			slow.expect("PONG\r\n")
			good, pub := dial(t, s), dial(t, s)
			var got atomic.Int64
			_, err := good.Subscribe("flood", func(*nats.Msg) { got.Add(1) })
			check(t, err)
			check(t, good.Flush())
			data := make([]byte, 16<<10)
			var sent int64
			for end := time.Now().Add(testwait.Patience); s.Stats().SlowConsumers == 0; {
				if time.Now().After(end) {
					t.Fatal("slow consumer was not disconnected")
				}
				for range 64 {
					check(t, pub.Publish("flood", data))
					sent++
				}
				check(t, pub.Flush())
				// Waiting here keeps the healthy client's queue short, however busy the machine is.
				testwait.Until(t, "healthy consumer gets everything", func() bool { return got.Load() == sent })
			}
			if good.Stats().Reconnects != 0 || s.Stats().SlowConsumers != 1 || s.Stats().Connections != 2 {
				t.Errorf("%+v", s.Stats())
			}
		})
	}
}

// TestBackPressure sends far more than the pending limit to a consumer that starts to read only
// when its publisher waits.
func TestBackPressure(t *testing.T) {
	// The publisher waits until the consumer has read, however slow the machine is.
	s := run(t, Options{MaxPending: 4 << 20}, func(s *Server) { s.stallMax, s.stuckAfter = time.Minute, time.Minute })
	r := rawDial(t, s)
	r.send(quiet + "SUB flood 1\r\nPING\r\n")
	r.expect("PONG\r\n")
	_ = r.conn.SetDeadline(noDeadline)
	const total = 6000
	one := "MSG flood 1 8192\r\n" + strings.Repeat("x", 8192) + "\r\n"
	done := make(chan error, 1)
	go func() {
		for end := time.Now().Add(testwait.Patience); s.Stats().Stalls == 0 && time.Now().Before(end); {
			time.Sleep(time.Millisecond)
		}
		buf := make([]byte, 256<<10)
		left := total * len(one)
		for left > 0 {
			n, err := r.conn.Read(buf)
			if err != nil {
				done <- fmt.Errorf("%d bytes missing: %w", left, err)
				return
			}
			left -= n
		}
		done <- nil
	}()
	pub := dial(t, s)
	data := []byte(strings.Repeat("x", 8192))
	for range total {
		check(t, pub.Publish("flood", data))
	}
	check(t, pub.Flush())
	check(t, <-done)
	if st := s.Stats(); st.Stalls == 0 || st.SlowConsumers != 0 {
		t.Errorf("%d stalls, %d slow consumers", st.Stalls, st.SlowConsumers)
	}
}
