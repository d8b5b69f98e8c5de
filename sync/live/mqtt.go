package live

import (
	"sync"
	"sync/atomic"
	"time"

	"petiole/sync/frame"
	"petiole/sync/live/absent"
	"petiole/sync/live/flight"
	"petiole/sync/live/lanes"
	"petiole/sync/live/retained"
	"petiole/sync/live/traffic"
	"petiole/sync/session"
)

// This file joins a link with the parts that serve MQTT.

// mqttLink is the state of one connection for MQTT.
type mqttLink struct {
	writes   *confirmedWrites // nil at a hub
	absence  *absent.Conn
	ended    atomic.Bool    // absence knows that the connection has ended; set under Link.work
	withdrew atomic.Bool    // the link has ended its subscriptions, so a hold gets no more messages; set under Link.work
	mature   bool           // the connection is older than settleWithin; guarded by Link.work
	earlier  *arrivals      // at a hub, what the edge got on its last connection; set before the link opens
	reported *arrivals      // at a hub, what the edge got on this one, as another node has reported; guarded by Hub.mu
	retained *retained.Sync // nil if this end has no retained messages

	mark    *flight.Mark
	flight  *flight.Tracker
	leaders *flight.Leaders // nil unless this end is a cluster's node that serves MQTT

	inboxOnce sync.Once
	inbox     string // see ackInbox
}

// attachMQTT registers the services for MQTT.
func (l *Link) attachMQTT(a *absent.Counter, mark *flight.Mark) {
	l.mqtt.absence = a.Attach(l.s.Context(), absentLink{l})
	l.mqtt.mark, l.mqtt.flight = mark, mark.Track(l.s.Context(), l.isStalled)
	confirm := session.Service{Feature: frame.FeatureConfirm}
	if l.edge != nil {
		l.mqtt.writes = &l.edge.confirmed
		confirm.Notices = map[string]func([]byte){writtenTopic: l.onWritten}
	}
	if l.without&frame.FeatureConfirm == 0 {
		l.s.Register(confirm)
	}
	time.AfterFunc(settleWithin, func() {
		l.work.Lock()
		defer l.work.Unlock()
		if l.mqtt.mature = true; l.s.IsReady() && (absentLink{l}).IsCurrent() {
			l.peerChanged()
		}
	})
}

// peerChanged is called after a change of the entries, of the peer's subscriptions, or of whether the peer
// answers. The caller holds l.work.
func (l *Link) peerChanged() {
	l.mqtt.absence.Update()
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

// noteSent is called after [Route.countSent].
func (l *Link) noteSent(m *lanes.Item) {
	if m.Route.Write && m.Route.Channel == traffic.ChannelConfirmed {
		l.noteWriteSent(m.Msg)
	}
	if e := m.Route.Entry; e != nil && traffic.IsPromised(m.Msg, &m.Route) {
		l.mqtt.flight.Sent(e.Channel, e.Crossed.Load())
	}
}

// noteForSessions is called before a live message is published.
func (l *Link) noteForSessions(f *frame.Message) {
	if l.mqtt.leaders == nil || !traffic.ArrivesPromised(f) {
		return
	}
	wanted := false
	l.interest.inspect(f.Channel, func(a *announcer) { wanted = a.standby.count+a.standby.long+a.members.count > 0 })
	if wanted {
		l.mqtt.leaders.Watch(l.account.Name())
	}
}

// isStalled reports whether a writer waits for the line, or the peer has not answered a ping.
func (l *Link) isStalled() bool { return l.lanes.Stalled() || l.overdue() }
