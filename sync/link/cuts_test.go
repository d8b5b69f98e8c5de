package link

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"petiole/internal/testkit/simnet"
	"petiole/sync/transport"
)

// An export whose message outlasts each connection says so, pauses, and goes on when connections last.
func TestMessageOutlastsItsConnections(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.line.SetLine("edge", "hub", simnet.Line{Rate: 8000, Queue: time.Minute})
		e := s.runEdge(func(c *EdgeConfig) { c.Transport = transport.TCP })
		large := make([]byte, 300_000)
		rand.Read(large)
		s.stream.Add(large)
		cut := func(times int) int64 {
			before := s.line.WireBytes("edge", "hub")
			for range times {
				s.line.Reset("edge", "hub")
				time.Sleep(20 * time.Second)
			}
			return s.line.WireBytes("edge", "hub") - before
		}
		time.Sleep(20 * time.Second)
		cut(2)
		if sent, x := cut(2), e.Status().Exports[0]; sent > 20_000 || !x.Failing || !strings.Contains(x.LastError, "connections keep ending") {
			t.Errorf("%d more bytes were sent: %+v", sent, x)
		}
		time.Sleep(2 * time.Minute)
		if x := e.Status().Exports[0]; x.Failing || x.LagMsgs > 0 {
			t.Errorf("on a connection that lasts: %+v", x)
		}
	})
}
