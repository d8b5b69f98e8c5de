package mqtt

import (
	"slices"
	"sync"
	"time"
)

// Stats is a snapshot of a server's counters.
type Stats struct {
	Connections int    // accepted connections
	Held        int    // unacknowledged messages that wait for a stream
	Refused     uint64 // messages that a stream has refused for the moment
	// Dropped counts the messages that were lost, by [Drop].
	Dropped map[Drop]uint64
	// LastRefusal is the latest case of a held or dropped publish. Its time is zero if there was none.
	LastRefusal Refusal
	// Stalled is the latest packet of an MQTT 3 client that exceeded a limit. Its time is zero if there was none.
	Stalled Refusal
	// LockedOut is the latest CONNECT that could not get its session, if such refusals recur. Its time is zero if there
	// was none, or all those clients have connected since.
	LockedOut Refusal
	// SharedID is the latest takeover among devices that share a client ID. Its time is zero if there was none.
	SharedID Refusal
}

// Refusal describes a packet from a client that was held, dropped or refused.
type Refusal struct {
	Time     time.Time
	Account  string
	ClientID string
	Subject  string
	Stream   string // empty unless a stream has refused the message
	Reason   string
}

// Drop is a cause for which a message is lost. Its value labels a metric.
type Drop string

// The causes of lost messages.
const (
	DropDenied    Drop = "denied"    // the publisher lacks the permission, or the topic is reserved
	DropRejected  Drop = "rejected"  // a stream can never store the message, usually because of its size
	DropWill      Drop = "will"      // a stream has not confirmed a will, which gets one attempt
	DropNoTopic   Drop = "no_topic"  // no topic maps to the message's subject
	DropTooLarge  Drop = "too_large" // the message exceeds the subscriber's Maximum Packet Size
	DropRevoked   Drop = "revoked"   // the subscriber has lost the permission for a message that was queued for it
	DropShared    Drop = "shared"    // no member of a shared subscription can get a message at QoS 0, or may get one from another server
	DropDiscarded Drop = "discarded" // a message waited for a subscriber, and was removed for another reason than a limit
)

// DropQueueFull is the cause for the messages that a full queue has dropped. The queues count these.
const DropQueueFull Drop = "queue_full"

// dropTexts has the log line for each cause.
var dropTexts = map[Drop]string{
	DropDenied:    "MQTT message dropped: the client may not publish it; check the user's permissions, and avoid reserved topics such as $JS and $SYS",
	DropRejected:  "MQTT message dropped: a stream can never store it; send less data or fewer properties, or check the stream's limits",
	DropWill:      "a stream has not confirmed an MQTT will; check the stream's limits and state",
	DropNoTopic:   "message not sent to MQTT subscribers: no topic maps to its subject; avoid /, + and # in the subject",
	DropTooLarge:  "message not sent to an MQTT subscriber: it exceeds the client's Maximum Packet Size",
	DropRevoked:   "queued MQTT message dropped: the subscriber has lost the permission for it; check the user's permissions",
	DropShared:    "message of a shared MQTT subscription dropped: no member here can receive it; check their permissions and Maximum Packet Size",
	DropDiscarded: "MQTT message dropped while it waited for a subscriber",
}

// logEvery is the least time between two log lines with the same text.
const logEvery = 10 * time.Second

// counters holds the totals of a server. Its lock is taken last.
type counters struct {
	mu      sync.Mutex
	held    int
	refused uint64
	dropped map[Drop]uint64
	last    Refusal
	logged  map[string]time.Time // by text

	sharedID           Refusal
	stalled, lockedOut refusals
	lastLockout        time.Time // also of a refusal that has not recurred
}

// Stats returns the server's counters.
func (s *Server) Stats() Stats {
	st := Stats{Dropped: make(map[Drop]uint64)}
	for _, a := range s.accounts.Range {
		st.Connections += int(a.(*account).conns.Load())
	}
	n := &s.counters
	n.mu.Lock()
	defer n.mu.Unlock()
	st.Held = n.held
	st.Refused = n.refused
	st.LastRefusal = n.last
	st.Stalled = n.stalled.latest()
	st.LockedOut = n.lockedOut.latest()
	st.SharedID = n.sharedID
	for cause := range dropTexts {
		st.Dropped[cause] = n.dropped[cause]
	}
	return st
}

// warn logs a problem that can recur with every message, at most once in logEvery.
func (s *Server) warn(text string, args ...any) {
	n := &s.counters
	n.mu.Lock()
	last, seen := n.logged[text]
	due := !seen || time.Since(last) >= logEvery
	if due {
		if n.logged == nil {
			n.logged = make(map[string]time.Time)
		}
		n.logged[text] = time.Now()
	}
	n.mu.Unlock()
	if due {
		s.log.Warn(text, args...)
	}
}

// dropped counts and logs a lost message.
func (s *Server) dropped(cause Drop, args ...any) {
	n := &s.counters
	n.mu.Lock()
	if n.dropped == nil {
		n.dropped = make(map[Drop]uint64)
	}
	n.dropped[cause]++
	n.mu.Unlock()
	s.warn(dropTexts[cause], args...)
}

// lost reports the drop of a message that was acknowledged to its publisher.
func (s *Server) lost(cause Drop) {
	if report := s.opts.Load().Lost; report != nil {
		report(cause)
	}
}

// discarded counts a loss with the cause [DropDiscarded].
func (s *Server) discarded(account, reason string) {
	s.lost(DropDiscarded)
	s.dropped(DropDiscarded, "account", account, "reason", reason)
}

// countRefused records a negative acknowledgement for a message that a stream may take later.
func (s *Server) countRefused() {
	n := &s.counters
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refused++
}

// noteStalled records that an MQTT 3 client was closed for a packet that exceeds a limit, or is denied.
func (s *Server) noteStalled(r Refusal) {
	n := &s.counters
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stalled.add(r)
}

// noteSharedID records a takeover among devices that share a client ID.
func (s *Server) noteSharedID(r Refusal) {
	n := &s.counters
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sharedID = r
}

// recurWithin is the longest time between two refusals of a client that keeps trying.
const recurWithin = 5 * time.Minute

// noteLockedOut records a CONNECT that will be refused until an operator acts.
func (s *Server) noteLockedOut(r Refusal) {
	n := &s.counters
	n.mu.Lock()
	defer n.mu.Unlock()
	if r.Time.Sub(n.lastLockout) < recurWithin {
		n.lockedOut.add(r)
	}
	n.lastLockout = r.Time
}

// noteAdmitted ends the report of noteLockedOut for a client.
func (s *Server) noteAdmitted(account, clientID string) {
	n := &s.counters
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lockedOut.remove(account, clientID)
}

// Forget ends the reports about a client whose session an operator has removed.
func (s *Server) Forget(account, clientID string) {
	n := &s.counters
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lockedOut.remove(account, clientID)
	n.stalled.remove(account, clientID)
}

// forgetStalled is for a reload, which may have raised the limits. Otherwise the clients stall again.
func (s *Server) forgetStalled() {
	n := &s.counters
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stalled = nil
}

// refusals has the last refusal of up to maxRefusals clients, the latest last.
type refusals []Refusal

const maxRefusals = 64

func (l *refusals) add(r Refusal) {
	l.remove(r.Account, r.ClientID)
	*l = append((*l)[max(len(*l)+1-maxRefusals, 0):], r)
}

func (l *refusals) remove(account, clientID string) {
	*l = slices.DeleteFunc(*l, func(r Refusal) bool { return r.Account == account && r.ClientID == clientID })
}

func (l *refusals) latest() Refusal {
	if len(*l) == 0 {
		return Refusal{}
	}
	return (*l)[len(*l)-1]
}

// countHeld records that delta more messages are held.
func (s *Server) countHeld(delta int) {
	n := &s.counters
	n.mu.Lock()
	defer n.mu.Unlock()
	n.held += delta
	n.refused += uint64(max(delta, 0))
}

// refusal records that a message of the client was held or dropped, and returns the attributes for
// its log line.
func (c *conn) refusal(subject []byte, stream, reason string) []any {
	r := Refusal{
		Time:     time.Now(),
		Account:  c.acc.Name(),
		ClientID: c.id,
		Subject:  string(subject),
		Stream:   stream,
		Reason:   reason,
	}
	n := &c.srv.counters
	n.mu.Lock()
	n.last = r
	n.mu.Unlock()
	args := []any{"account", r.Account, "mqtt_client", r.ClientID, "subject", r.Subject, "reason", reason}
	if stream != "" {
		args = append(args, "stream", stream)
	}
	return args
}
