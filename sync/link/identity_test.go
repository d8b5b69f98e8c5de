package link

import (
	"strings"
	"testing"
	"time"

	"petiole/sync/transport"
)

// An edge sends nothing to another hub at port 443, also after its own restart. It accepts the hub that it knows
// there, and from then on whatever that port leads to.
func TestAnotherHubAt443(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		runHub := func(identity string, onlyAt443 bool) {
			s.runHub(func(o *HubOptions) {
				o.Config.Identity = identity
				if onlyAt443 {
					o.Config.Listen, o.Config.ListenTCP = strings.Replace(o.Config.Listen, "7423", "7000", 1), []string{":443"}
				}
			})
		}
		runHub("production", false)
		url := s.url()
		runEdge := func() *Edge { return s.runEdge(func(c *EdgeConfig) { c.URLs = []string{url} }) }
		e := runEdge()
		s.awaitTransport(e, transport.QUIC)

		runHub("test", true)
		s.stream.AddN(10, 10)
		for range 2 {
			s.awaitError(e, `leads to the hub "test", but port 7423 led to "production"`)
			time.Sleep(2 * time.Minute)
			if n, st := s.targets.Count("PLANT"), e.Status(); n > 0 || st.Connected {
				s.t.Fatalf("the other hub has %d messages: %+v", n, st)
			}
			e.Close()
			e = runEdge()
		}
		runHub("production", true)
		s.targets.WaitCount(s.t, "PLANT", 10)
		runHub("renamed", true)
		s.stream.AddN(10, 10)
		s.targets.WaitCount(s.t, "PLANT", 20)
	})
}
