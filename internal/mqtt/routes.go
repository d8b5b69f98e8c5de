package mqtt

import (
	"sync/atomic"
	"time"

	"petiole/internal/nats/broker"
)

// A route stores nothing. While it is broken, subscribers without a persistent session miss acknowledged messages,
// and no server can count them. So their node reports a doubt.

// exposure describes the subscribers without a persistent session that take messages at QoS 1 or 2.
type exposure struct {
	conns   atomic.Int64
	relayed atomic.Pointer[time.Time] // when one last got such a message from another server, to the second
}

// noteSubscribed is called on the read loop, with the QoS of each new subscription.
func (c *conn) noteSubscribed(qos uint8) {
	if qos > 0 && !c.persistent && !c.exposed {
		c.exposed = true
		c.srv.exposure.conns.Add(1)
	}
}

// noteDelivery is called for each message at QoS 1 or 2 that goes to such a subscriber.
func (e *exposure) noteDelivery(in *broker.Delivery) {
	if !in.FromPeer() || !in.Publication() {
		return
	}
	if last := e.relayed.Load(); last == nil || time.Since(*last) >= time.Second {
		now := time.Now()
		e.relayed.Store(&now)
	}
}

// routeBroken implements [mqttsession.Options.RouteBroken].
func (s *Server) routeBroken(since time.Time) {
	doubt := s.exposure.conns.Load() > 0
	if !since.IsZero() {
		last := s.exposure.relayed.Load()
		doubt = last != nil && last.After(since)
	}
	if doubt {
		s.warn("acknowledged MQTT messages may have been lost: a route or a gateway broke, and subscribers here have no persistent session; give them one")
		s.doubt()
	}
}

// doubt reports losses that no server can count.
func (s *Server) doubt() {
	if report := s.opts.Load().Unsure; report != nil {
		report()
	}
}

// unreachable implements [broker.MQTT.Unreachable].
func (s *Server) unreachable(acc *broker.Account, reason string) {
	s.discarded(acc.Name(), "it came over a link for a stream or a session of another cluster, and "+reason)
}
