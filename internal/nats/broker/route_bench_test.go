package broker

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"petiole/internal/nats/wire"
)

// BenchmarkRoute measures the server's work per published message: parsing, routing and queueing.
// It writes to no socket. It reports the median of small batches, which other load on the machine
// hardly affects, so small differences show.
func BenchmarkRoute(b *testing.B) {
	payload := bytes.Repeat([]byte{'x'}, 128)
	plain := fmt.Appendf(nil, "PUB a.b 128\r\n%s\r\n", payload)
	headers := fmt.Appendf(nil, "HPUB a.b 56 184\r\nNATS/1.0\r\nNats-Msg-Id: 12345678\r\nNats-Stream: ORDERS\r\n\r\n%s\r\n", payload)
	for _, v := range []struct {
		name  string
		msg   []byte
		subs  int
		queue string
	}{
		{"nobody", plain, 0, ""},
		{"client", plain, 1, ""},
		{"10_clients", plain, 10, ""},
		{"group", plain, 3, " q"},
		{"headers", headers, 1, ""},
		{"handler", plain, -1, ""},
	} {
		b.Run(v.name, func(b *testing.B) {
			s := run(b, Options{})
			if v.subs < 0 {
				_, err := s.Account().Handle("a.b", func(*Msg) {})
				check(b, err)
			}
			for range v.subs {
				r := rawDial(b, s)
				r.send(quiet + "SUB a.b" + v.queue + " 1\r\nPING\r\n")
				r.expect("PONG\r\n")
			}
			r := rawDial(b, s)
			r.send(quiet + "PING\r\n")
			r.expect("PONG\r\n")
			var c *client // the server's client object for the connection r, which sends nothing more
			s.mu.Lock()
			for _, o := range s.clients {
				if c == nil || o.info.Load().ID > c.info.Load().ID {
					c = o
				}
			}
			s.mu.Unlock()
			const batch = 64
			input := bytes.Repeat(v.msg, batch)
			var ev wire.Event
			took := make([]time.Duration, 0, b.N/batch+1)
			b.ReportAllocs()
			b.ResetTimer()
			for range (b.N + batch - 1) / batch {
				start := time.Now()
				if n, _ := c.parse(input, &ev); n != len(input) {
					b.Fatalf("%d bytes of %d were processed", n, len(input))
				}
				for _, to := range c.pub.dirty {
					to.out.mu.Lock()
					for _, seg := range to.out.take() {
						seg.own.release()
					}
					to.out.done(int(to.out.pending))
					to.out.mu.Unlock()
				}
				c.pub.endBatch()
				took = append(took, time.Since(start))
			}
			slices.Sort(took)
			b.ReportMetric(float64(took[len(took)/2])/batch, "median-ns")
		})
	}
}
