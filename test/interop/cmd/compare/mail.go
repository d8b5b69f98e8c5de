package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
)

// mail holds the messages that a server has sent to the client, by subject.
type mail struct {
	mu      sync.Mutex
	boxes   map[string]*box
	got     map[string][]delivery // the delivered messages, by consumer
	pins    map[string]string     // the pin ID of each consumer with a pinned client
	notices []string              // republished messages and advisories
	named   []string              // the consumer names that the server has generated
	changed chan struct{}         // closed at the next change of the received messages, which wakes waiting goroutines
}

// box holds one subscription and its messages.
type box struct {
	sub      *nats.Subscription
	lines    []string
	messages int
	ended    bool // true once a status message has said that no more messages will come
}

// delivery is a message that a consumer delivered.
type delivery struct {
	reply string
	seq   int
}

func (m *mail) clear() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, b := range m.boxes {
		_ = b.sub.Unsubscribe()
	}
	m.boxes, m.got, m.pins, m.notices, m.named = map[string]*box{}, map[string][]delivery{}, map[string]string{}, nil, nil
}

// generated is the placeholder for a consumer name that a server generated.
const generated = "GENERATED"

// nameless replaces the server-generated consumer names in s with [generated]. The caller holds mu.
func (m *mail) nameless(s string) string {
	for _, name := range m.named {
		s = strings.ReplaceAll(s, name, generated)
	}
	return s
}

// listen subscribes to republished messages and advisories.
func (p *peer) listen() error {
	p.mail.changed = make(chan struct{})
	p.mail.clear()
	notice := func(what func(*nats.Msg) string) nats.MsgHandler {
		return func(m *nats.Msg) {
			p.mail.mu.Lock()
			defer p.mail.mu.Unlock()
			// Record some advisories only once. After a restart, nats-server may repeat the
			// advisory of a stream's creation. Also, a mirror or source may create its next
			// consumer either before or after this client has reconnected.
			line := copyConsumer.ReplaceAllString(what(m), generated)
			repeats := strings.Contains(line, ".STREAM.CREATED.") || copyConsumer.MatchString(m.Subject)
			if line != "" && !(repeats && slices.Contains(p.mail.notices, line)) {
				p.mail.notices = append(p.mail.notices, line)
			}
		}
	}
	for subject, what := range map[string]func(*nats.Msg) string{
		"again.>":                       republished,
		"$JS.EVENT.ADVISORY.STREAM.>":   advisory,
		"$JS.EVENT.ADVISORY.CONSUMER.>": advisory,
	} {
		if _, err := p.nc.Subscribe(subject, notice(what)); err != nil {
			return err
		}
	}
	return p.nc.Flush()
}

func republished(m *nats.Msg) string {
	return fmt.Sprintf("%s %s, %d bytes", m.Subject, headerText(m.Header), len(m.Data))
}

// advisory returns an advisory as text, without its client and time. It ignores advisories about
// deletions, which may arrive during the next sequence of steps. It also ignores those about the
// consumers that the client library creates for key-value buckets.
func advisory(m *nats.Msg) string {
	if strings.Contains(m.Subject, ".DELETED.") || strings.Contains(m.Subject, ".KV_B.") {
		return ""
	}
	var a object
	if err := json.Unmarshal(m.Data, &a); err != nil {
		return m.Subject + " " + string(m.Data)
	}
	if a["reason"] == "Unacknowledged message was deleted" {
		return "" // ignore this advisory, because nats-server sends it for only some removals
	}
	return m.Subject + " " + text(common(without(a, "id", "pinned_id", "account")))
}

// headerText returns a header as text, without its timestamp. The lines are sorted, because nats.go
// does not preserve their order.
func headerText(h nats.Header) string {
	var lines []string
	for _, k := range slices.Sorted(maps.Keys(h)) {
		if k != "Nats-Time-Stamp" {
			lines = append(lines, fmt.Sprintf("%s: %s", k, strings.Join(h[k], ", ")))
		}
	}
	return "{" + strings.Join(lines, "; ") + "}"
}

// open subscribes to a subject, unless the client is already subscribed to it.
func (p *peer) open(subject, queue string) (*box, error) {
	p.mail.mu.Lock()
	defer p.mail.mu.Unlock()
	b := p.mail.boxes[subject]
	if b == nil {
		b = &box{}
		p.mail.boxes[subject] = b
	}
	if b.sub != nil && b.sub.IsValid() {
		return b, nil
	}
	var err error
	b.sub, err = p.nc.QueueSubscribe(subject, queue, func(m *nats.Msg) { p.receive(b, m) })
	return b, err
}

// shut unsubscribes from the subjects with a prefix. It keeps the messages received.
func (p *peer) shut(prefix string) error {
	p.mail.mu.Lock()
	for subject, b := range p.mail.boxes {
		if strings.HasPrefix(subject, prefix) && b.sub.IsValid() {
			_ = b.sub.Unsubscribe()
		}
	}
	p.mail.mu.Unlock()
	return p.nc.Flush()
}

// receive records a message that arrived on the subscription b. It answers heartbeats and flow
// control without recording them, because their number depends on timing.
func (p *peer) receive(b *box, m *nats.Msg) {
	p.mail.mu.Lock()
	defer p.mail.mu.Unlock()
	if m.Header.Get("Status") == "100" {
		if m.Reply != "" {
			_ = m.Respond(nil)
		} else if stalled := m.Header.Get("Nats-Consumer-Stalled"); stalled != "" {
			_ = p.nc.Publish(stalled, nil)
		}
		return
	}
	line, ends := p.mail.note(m)
	b.lines = append(b.lines, line)
	b.ended = b.ended || ends
	if !ends {
		b.messages++
	}
	p.mail.change()
}

// change wakes the waiting goroutines. The caller holds mu.
func (m *mail) change() {
	close(m.changed)
	m.changed = make(chan struct{})
}

// note returns the text that describes a received message, and whether it is a status message.
func (m *mail) note(msg *nats.Msg) (line string, status bool) {
	if s := msg.Header.Get("Status"); s != "" {
		return "status " + headerText(msg.Header), true
	}
	ack, ok := parseAck(msg.Reply)
	if !ok {
		return fmt.Sprintf("%s %q, reply %q", msg.Subject, msg.Data, msg.Reply), false
	}
	// Sort the consumer's deliveries by sequence, because the client library does not keep the
	// order of messages across subscriptions.
	m.got[ack.consumer] = append(m.got[ack.consumer], delivery{msg.Reply, ack.seq})
	slices.SortFunc(m.got[ack.consumer], func(a, b delivery) int { return a.seq - b.seq })
	line = fmt.Sprintf("%s #%d, delivery %d, as %d, %d bytes", msg.Subject, ack.stream, ack.times, ack.seq, len(msg.Data))
	if id := msg.Header.Get("Nats-Pin-Id"); id != "" {
		m.pins[ack.consumer] = id
		line += ", pinned"
	}
	if size := msg.Header.Get("Nats-Msg-Size"); size != "" {
		line += ", of " + size
	}
	return line, false
}

// ack holds the fields that are encoded in the reply subject of a delivered message.
type ack struct {
	consumer           string
	times, stream, seq int
}

// parseAck reads $JS.ACK[.DOMAIN.ACCOUNT].STREAM.CONSUMER.TIMES.STREAMSEQ.SEQ.TIME.PENDING[.RANDOM].
func parseAck(reply string) (ack, bool) {
	t := strings.Split(reply, ".")
	if len(t) < 9 || t[0] != "$JS" || t[1] != "ACK" {
		return ack{}, false
	}
	if len(t) > 9 {
		t = t[2:]
	}
	number := func(i int) int { n, _ := strconv.Atoi(t[i]); return n }
	return ack{consumer: t[3], times: number(4), stream: number(5), seq: number(6)}, true
}

// await waits until done returns true, and reports whether that happened within timeout. It calls
// done under mu after each change.
func (m *mail) await(timeout time.Duration, done func() bool) bool {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for {
		m.mu.Lock()
		ok, changed := done(), m.changed
		m.mu.Unlock()
		if ok {
			return true
		}
		select {
		case <-changed:
		case <-timer.C:
			return false
		}
	}
}
