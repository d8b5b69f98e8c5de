package mqtt

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/mqttsession"
)

// A session's record says that an identifier is open, but not what became of its message. A second record would cost
// a sync, and a takeover would refuse it. So a node remembers that in memory, and the client's next connection inherits
// it. On another node and after a restart, a repeat goes to all streams, and to no subscriber.

// progress is how far a QoS 2 message has come. The connections of a session share it. It is nil if that is unknown.
type progress struct {
	routed atomic.Bool // subscribers may have the message
	stored atomic.Bool // all streams have it
}

// claim reports whether the caller is the first to route the message.
func (p *progress) claim() bool { return p != nil && !p.routed.Swap(true) }

func (p *progress) isStored() bool { return p != nil && p.stored.Load() }

// keepProgressFor is how long a node remembers the open identifiers of a connection that has closed.
const keepProgressFor = 24 * time.Hour

// inbounds has the identifiers of each session's latest connection to this node.
type inbounds struct {
	mu       sync.Mutex
	byClient map[string]*inbound
}

// inherit gives next the progress that the client's previous connection has made, and replaces that connection.
func (l *inbounds) inherit(clientID string, next *inbound) {
	l.mu.Lock()
	defer l.mu.Unlock()
	last := l.byClient[clientID]
	if last != nil && last.producer == next.producer {
		for _, e := range next.order {
			if known := last.get(e.Packet); known != nil && known.Inbound == e.Inbound {
				e.progress = known.progress
			}
		}
		if last.epoch > next.epoch { // next has been taken over already
			return
		}
	}
	if last != nil && last.expiry != nil {
		last.expiry.Stop()
	}
	if l.byClient == nil {
		l.byClient = make(map[string]*inbound)
	}
	l.byClient[clientID] = next
}

func (l *inbounds) isLatest(clientID string, in *inbound) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.byClient[clientID] == in
}

func (l *inbounds) forget(clientID string, in *inbound) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byClient[clientID] == in {
		delete(l.byClient, clientID)
	}
}

func (l *inbounds) forgetLater(clientID string, in *inbound) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byClient[clientID] == in {
		in.expiry = time.AfterFunc(keepProgressFor, func() { l.forget(clientID, in) })
	}
}

// unrouted returns the identifiers that the connection has opened without routing their messages, and whether any
// identifier is open.
func (in *inbound) unrouted() (packets []uint16, open bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, e := range in.order {
		if !e.gone && e.Epoch == in.epoch && !e.progress.routed.Load() {
			packets = append(packets, e.Packet)
		}
	}
	return packets, len(in.order) > 0
}

// closeInbound is called when the connection has closed. It releases the identifiers of unrouted messages, so that
// their resends are new messages on any node.
func (s *stored) closeInbound() {
	srv, acc, id, in := s.c.srv, s.c.acc, s.c.id, s.in // the timers must not keep the connection
	packets, open := in.unrouted()
	if !open {
		acc.inbounds.forget(id, in)
		return
	}
	acc.inbounds.forgetLater(id, in)
	if len(packets) == 0 {
		return
	}
	opts := s.c.opts
	s.c.session.Update(&mqttsession.Update{Released: packets}, func(err error) {
		if clustered := opts.Settle != nil; !clustered || !mayStayOpen(err) {
			return
		}
		time.AfterFunc(2*opts.Timeout, func() { // by then the successor has its session
			if acc.inbounds.isLatest(id, in) {
				srv.warn("acknowledged MQTT messages may have reached only streams and this cluster's sessions: their client left this node while it published at QoS 2",
					"account", acc.Name(), "mqtt_client", id)
				srv.doubt()
			}
		})
	})
}

// mayStayOpen reports whether the session may still have the identifiers whose release has ended with err.
func mayStayOpen(err error) bool {
	return err != nil && !errors.Is(err, mqttsession.ErrRemoved) && !errors.Is(err, mqttsession.ErrNotFound)
}
