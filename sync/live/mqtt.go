package live

import (
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/broker"
	"petiole/sync/frame"
	"petiole/sync/live/retained"
	"petiole/sync/session"
)

// This file joins a link with the parts that serve MQTT:
//
//	mqtt_writes*.go    writes to imports whose publisher waits for the hub's stream
//	mqtt_missed*.go    counts the messages at QoS 1 and 2 that an absent peer misses
//	mqtt_lost.go       counts those that were on the way when a connection ended
//	mqtt_flight.go     reports a doubt if a restart prevents that count
//	mqtt_leader.go     reports a doubt if a cluster's sessions lose their leader
//	mqtt_retained*.go  keeps the retained messages of live entries current at the other end
//	mqtt_response.go   leads the answers to a stored request back over the link
//	mqtt_known.go      the lists of topics that an end remembers for that
//	mqtt_local.go      what the receiver's own clients do to those topics

// mqttLink is the state of one connection for MQTT.
type mqttLink struct {
	writes   *confirmedWrites // nil at a hub
	absence  *absence         // of the peer, across connections
	ended    atomic.Bool      // absence knows that the connection has ended; set under Link.work
	withdrew atomic.Bool      // the link has ended its subscriptions, so a hold gets no more messages; set under Link.work
	mature   bool             // the connection is older than settleWithin; guarded by Link.work
	earlier  *arrivals        // at a hub, what the edge got on its last connection; set before the link opens
	reported *arrivals        // at a hub, what the edge got on this one, as another node has reported; guarded by Hub.mu
	retained *retained.Sync   // nil if this end has no retained messages

	// See [Link.showLinked]. Guarded by Link.work.
	linked *broker.LeafSubscription
	shown  bool // linked is set, or about to be

	// Guarded by Link.mu.
	acked  map[uint64]ackedRuns // by channel
	flight *flight              // nil if all acknowledged messages have arrived

	inboxOnce sync.Once
	inbox     string // see ackInbox
}

// attachMQTT registers the services for MQTT.
func (l *Link) attachMQTT(a *absence) {
	l.mqtt.absence = a
	confirm := session.Service{Feature: frame.FeatureConfirm}
	if a.edge != nil {
		l.mqtt.writes = &a.edge.confirmed
		confirm.Notices = map[string]func([]byte){writtenTopic: l.onWritten}
	}
	if l.without&frame.FeatureConfirm == 0 {
		l.s.Register(confirm)
	}
	time.AfterFunc(settleWithin, func() {
		l.work.Lock()
		defer l.work.Unlock()
		if l.mqtt.mature = true; l.s.IsReady() && l.isCurrent() {
			l.peerChanged()
		}
	})
}

// peerChanged is called after a change of the entries, of the peer's subscriptions, or of whether the peer
// answers. The caller holds l.work.
func (l *Link) peerChanged() {
	l.mqtt.absence.update(l)
	if r := l.mqtt.retained; r != nil {
		r.WakeUp()
	}
}

// successor returns the link that has l's messages after a planned change of the connection. That is l while
// they wait, and if there was no such change.
func (l *Link) successor() (next *Link, holding bool) {
	h := l.held.Load()
	if h == nil {
		return l, false
	}
	select {
	case <-h.done: // h.next does not change any more
		if h.next != nil {
			return h.next.successor()
		}
		return l, false
	default:
		return l, true
	}
}
