package routes

import (
	"maps"
	"sync"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
)

// A route stores nothing, but MQTT has acknowledged the messages at QoS 1 and 2 that it carries. So a session
// remembers their latest subjects, and reports them if it breaks. The receiving end reports the break too, for
// its subscribers without a persistent session.

const (
	// mqttMargin is how long before the beginning of a silence a message may still have been under way.
	mqttMargin = 20 * time.Second
	// maxMQTTSubjects limits the subjects of a session. Beyond that, ">" stands for the further ones of an account.
	maxMQTTSubjects = 4096
)

type accountSubject struct{ account, subject string }

// sentMQTT has the time at which each subject was last sent, to the second.
type sentMQTT struct {
	mu     sync.Mutex
	last   map[accountSubject]time.Time
	pruned time.Time
}

// mqttSince returns the time from which the end of a session may lose messages.
func (m *Mesh) mqttSince() time.Time { return time.Now().Add(-mqttMargin - m.o.Broker.WriteDeadline()) }

// noteMQTT is called for each message that is forwarded to the node.
func (n *node) noteMQTT(m *broker.Forwarded) {
	if len(m.Header) == 0 || len(m.To) > 0 || mqttsession.QoS(m.Header) == 0 {
		return
	}
	s, now := &n.mqtt, time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	last, known := s.last[accountSubject{m.Account, string(m.Subject)}]
	if known && now.Sub(last) < time.Second {
		return
	}
	if now.Sub(s.pruned) > mqttMargin {
		since := n.m.mqttSince()
		maps.DeleteFunc(s.last, func(_ accountSubject, at time.Time) bool { return at.Before(since) })
		s.pruned = now
	}
	if s.last == nil {
		s.last = map[accountSubject]time.Time{}
	}
	if known || len(s.last) < maxMQTTSubjects {
		s.last[accountSubject{m.Account, string(m.Subject)}] = now
	} else {
		s.last[accountSubject{m.Account, ">"}] = now
	}
}

// reportMQTT runs after the session has ended.
func (n *node) reportMQTT() {
	if why := n.cause(); why == errStopped || why == errClosed {
		return
	}
	n.m.ReportBreak()
	since, subjects := n.m.mqttSince(), map[string][]string{}
	n.mqtt.mu.Lock()
	for key, at := range n.mqtt.last {
		if !at.Before(since) {
			subjects[key.account] = append(subjects[key.account], key.subject)
		}
	}
	n.mqtt.mu.Unlock()
	if len(subjects) > 0 && n.m.o.MQTTInDoubt != nil {
		n.m.o.MQTTInDoubt(n.hello.Name, since, subjects)
	}
}

// ReportBreak reports that a connection from another server has ended, and may have lost messages.
func (m *Mesh) ReportBreak() {
	if m.o.MQTTMissed != nil {
		m.o.MQTTMissed(m.mqttSince())
	}
}

// sessionStart identifies a session by the other node's id, and the time at which it began.
type sessionStart struct {
	id string
	at time.Time
}

// Returns has the latest session with each node. The zero value is empty.
type Returns struct{ latest map[string]sessionStart }

// ReportReturn is called when a node comes up. If the same process was up in an earlier session, it has had no
// connection in between. A session that is replaced at once only shows that both nodes have dialled. The caller guards r.
func (m *Mesh) ReportReturn(r *Returns, node, id string) {
	if r.latest == nil {
		r.latest = map[string]sessionStart{}
	}
	last := r.latest[node]
	r.latest[node] = sessionStart{id, time.Now()}
	if last.id == id && time.Since(last.at) > m.o.Timing.Silence && m.o.MQTTMissed != nil {
		m.o.MQTTMissed(time.Time{})
	}
}
