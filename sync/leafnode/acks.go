package leafnode

import (
	"bytes"
	"cmp"
	"hash/maphash"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

// The reply subject of a consumer's delivery has a short and a long form:
//
//	$JS.ACK.STREAM.CONSUMER.DELIVERIES.SEQ.CONSUMERSEQ.TIME.PENDING
//	$JS.ACK.DOMAIN.HASH.STREAM.CONSUMER.…
//
// The short one does not say which server it is for. Both servers may have a stream and a consumer of
// the same names, and a wrong acknowledgement loses a message. So:
//
//   - The peer's short subjects appear here in the long form, with a HASH that names the peer.
//   - Ours go out in the short form, which all versions understand, but with a leading zero in
//     DELIVERIES. Their acknowledgements keep that zero. It makes the consumer compare TIME with its
//     message's, because another server beyond the peer may have made the delivery.
//   - An acknowledgement without the zero is for the peer's own consumer, if it has one of those names.
//     Otherwise it gets the zero: the nats-server whose store was imported here may have delivered.
//   - If the peer has a consumer of the same names, ours go out in the long form. That form is the
//     exception because permissions and old mirrors expect the short one.
//   - The peer learns of our interest in a consumer's acknowledgements with its first delivery, or
//     when it connects while the consumer waits for some. prune.go withdraws that interest.

const (
	ackPrefix  = guard.AckPrefix
	flowPrefix = guard.FlowPrefix

	shortAckTokens = 9
	longAckTokens  = 11

	// The marks that precede DELIVERIES: for this server's consumers, and for those of a third
	// server whose subject was shortened. Add no more digits: a number has 20 at most.
	markOwn     = "0"
	markRelayed = "00"

	// maxExpected bounds the consumers whose acknowledgements the peer is asked for.
	maxExpected = 32 << 10
	// maxTwins bounds the peer's consumers whose names are remembered.
	maxTwins = 128 << 10
	// carryOver is how long after a delivery the peer is asked for them again on a new connection.
	carryOver = 10 * time.Minute
)

// acks is the state of a connection for acknowledgements and flow control.
type acks struct {
	prefix    string // "$JS.ACK.DOMAIN.HASH.", which begins the peer's subjects here
	own       string // the same for this server's subjects at the peer
	ownDomain string // as a token
	shortOnly bool   // the peer's mirrors and sources do not understand the long form

	// expected holds the subjects that the peer is asked for, without their wildcards. The
	// connection's mu guards it.
	expected map[string]*expectation
	added    int           // expectations since they were last pruned; guarded by mu too
	grown    chan struct{} // signals pruneAcks
	// twins holds the twinKey of each consumer of the peer. Only the read loop changes it, under the
	// connection's mu.
	twins map[uint64]bool
}

var twinSeed = maphash.MakeSeed()

// twinKey stands for "$JS.ACK.STREAM.CONSUMER.", so that a peer's long names cost no memory.
func twinKey(consumer []byte) uint64 { return maphash.Bytes(twinSeed, consumer) }

// expectation is the interest in one consumer's acknowledgements or flow control.
type expectation struct {
	filter  string
	used    time.Time
	relayed string // "DOMAIN.HASH." of a third server's consumer of this name, or ""
}

// lastingPeer describes the peer as it will after its restart. A server without a name goes by an ID that
// changes at each start, so the dialed address takes its place. An accepted peer has no such address.
func (c *conn) lastingPeer() *Info {
	peer := c.about
	if peer.Name == peer.ServerID && c.dialed != "" {
		if peer.Cluster == peer.Name {
			peer.Cluster = ""
		}
		peer.Name = c.dialed
	}
	return &peer
}

// newAcks returns the state for a peer. ownName names this server's cluster, or the server, and
// stays the same over restarts.
func newAcks(peer *Info, ownDomain, ownName string) acks {
	a := acks{ownDomain: cmp.Or(ownDomain, "_"), expected: map[string]*expectation{}, twins: map[uint64]bool{}, grown: make(chan struct{}, 1)}
	a.own = ackPrefix + a.ownDomain + "." + hash(ownName+"\n"+ownDomain+"\n"+peer.Account, 12) + "."
	domain := peer.Domain
	if !subject.ValidLiteral(domain) || strings.ContainsAny(domain, ". \t\r\n@") || len(domain) > 64 {
		domain = "leaf"
	}
	if domain == a.ownDomain {
		domain += "_"
	}
	// Any server of a hub's cluster passes an acknowledgement on. The servers of a leaf cluster all get
	// it, because the consumer's leader may change. Only a domain shows that they share their consumers.
	identity := peer.Key()
	if clustered := peer.Domain != "" && peer.Cluster != "" && peer.Cluster != peer.Name; !peer.Spoke && !clustered {
		identity += "\n" + peer.Name
	}
	a.prefix = ackPrefix + domain + "." + hash(identity, 12) + "."
	v, _ := parseVersion(peer.Version)
	a.shortOnly = slices.Compare(v[:], []int{2, 14, 0}) < 0
	return a
}

func isShortAck[S subject.Chars](subj S) bool {
	return hasPrefix(subj, ackPrefix) && subject.NumTokens(subj) == shortAckTokens
}

// cutTokens splits subj after the dot that follows its first n tokens. subj must have more.
func cutTokens(subj []byte, n int) (head, rest []byte) {
	rest = subj
	for range n {
		_, rest, _ = bytes.Cut(rest, []byte("."))
	}
	return subj[:len(subj)-len(rest)], rest
}

// cutDelivery splits the reply subject of a delivery, "ACK@SUBJECT". Names may contain "@" too.
func cutDelivery(reply []byte) (ack, shown []byte) {
	head, rest := cutTokens(reply, shortAckTokens-1)
	if i := bytes.IndexByte(rest, '@'); i >= 0 {
		return reply[:len(head)+i], rest[i+1:]
	}
	return reply, nil
}

// wrap appends the subject that subscribers here get for the peer's acknowledgement subject. A long
// one stays as it is if the peer may publish to it, unless it names our own domain. Any other leads
// only back to the peer, so that an answer cannot acknowledge what the peer must not. It keeps its
// HASH, or "DOMAIN~HASH", in a last token.
func (a *acks) wrap(dst, ack []byte, permitted bool) []byte {
	n := subject.NumTokens(ack)
	if n == shortAckTokens {
		return append(append(dst, a.prefix...), ack[len(ackPrefix):]...)
	}
	domain := subject.Token(ack, 2)
	if n < longAckTokens || permitted && string(domain) != a.ownDomain {
		return append(dst, ack...)
	}
	_, rest := cutTokens(ack, 4)
	dst = append(append(append(dst, a.prefix...), rest...), '.')
	if string(domain) != a.ownDomain {
		dst = append(append(dst, domain...), '~')
	}
	return append(dst, subject.Token(ack, 3)...)
}

// unwrap undoes wrap for a subject that begins with a.prefix.
func (a *acks) unwrap(subj []byte) []byte {
	rest := subj[len(a.prefix):]
	if subject.NumTokens(subj) <= longAckTokens {
		return slices.Concat([]byte(ackPrefix), rest)
	}
	dot := bytes.LastIndexByte(rest, '.')
	domain, hash := []byte(a.ownDomain), rest[dot+1:]
	if i := bytes.LastIndexByte(hash, '~'); i > 0 && i < len(hash)-1 {
		domain, hash = hash[:i], hash[i+1:]
	}
	return bytes.Join([][]byte{slices.Concat([]byte(ackPrefix), domain), hash, rest[:dot]}, []byte("."))
}

// mayAcknowledge reports whether the peer's user may publish to an acknowledgement subject.
func (c *conn) mayAcknowledge(ack []byte) bool {
	p := c.rights.user
	return p == nil || (len(p.Publish.Allow) > 0 || p.Responses == nil) && p.Publish.Permits(ack, "") && p.Publish.PermitsOriginal(ack, "")
}

// appendAck appends the subject that the peer gets for an acknowledgement subject. The caller holds
// mu.
func (c *conn) appendAck(dst, ack []byte) []byte {
	a, n := &c.replies.acks, subject.NumTokens(ack)
	if n == shortAckTokens {
		consumer, numbers := cutTokens(ack, 4)
		if a.twins[twinKey(consumer)] {
			long := append(append(dst, a.own...), consumer[len(ackPrefix):]...)
			c.expect(long[len(dst):], "*.*.*.*.*")
			return append(long, numbers...)
		}
		c.expect(consumer, "*.*.*.*.*")
		return append(append(append(dst, consumer...), markOwn...), numbers...)
	}
	if n == longAckTokens && a.shortOnly {
		origin, rest := cutTokens(ack[len(ackPrefix):], 2)
		names, numbers := cutTokens(rest, 2)
		short := append(append(dst, ackPrefix...), names...)
		if a.twins[twinKey(short[len(dst):])] {
			return append(dst, ack...)
		}
		e := c.expect(short[len(dst):], "*.*.*.*.*")
		if e.relayed == "" {
			e.relayed = string(origin)
		}
		if e.relayed == string(origin) {
			return append(append(short, markRelayed...), bytes.TrimLeft(numbers, "0")...)
		}
	}
	return append(dst, ack...)
}

// importedAcks returns "$JS.ACK.DOMAIN.HASH." of a long acknowledgement subject that leads into an import, or
// nil. The peer has to be asked for those: an import of all acknowledgements is not announced.
func (c *conn) importedAcks(reply []byte) []byte {
	ack := withoutGateway(reply)
	if !hasPrefix(ack, ackPrefix) || subject.NumTokens(ack) < longAckTokens || !c.account.Asks(string(ack)) {
		return nil
	}
	origin, _ := cutTokens(ack, 4)
	return origin
}

// ackHere returns the subject under which the peer's acknowledgement is published, or nil if it is
// for the peer's own consumer.
func (c *conn) ackHere(subj []byte) []byte {
	r := &c.replies
	if hasPrefix(subj, r.acks.own) && subject.NumTokens(subj) == longAckTokens {
		r.target = append(append(r.target[:0], ackPrefix...), subj[len(r.acks.own):]...)
		return r.target
	}
	if !isShortAck(subj) {
		if string(subject.Token(subj, 2)) == r.acks.ownDomain {
			return nil
		}
		return subj
	}
	consumer, numbers := cutTokens(subj, 4)
	switch {
	case hasPrefix(numbers, markRelayed):
		return c.relayedAck(consumer, numbers)
	case hasPrefix(numbers, markOwn):
		return subj
	case c.mayHaveTwin(consumer):
		return nil
	}
	r.target = append(append(append(r.target[:0], consumer...), markOwn...), numbers...)
	return r.target
}

// mayHaveTwin reports whether the peer has a consumer of these names, or could not tell us of one.
func (c *conn) mayHaveTwin(consumer []byte) bool {
	twins := c.replies.acks.twins
	return twins[twinKey(consumer)] || len(twins) >= maxTwins || !c.rights.send.PermitsSome(string(consumer)+"*.*.*.*.*", "")
}

// relayedAck returns the long form of a third server's subject that appendAck has shortened, or nil.
func (c *conn) relayedAck(consumer, numbers []byte) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.replies.acks.expected[string(consumer)]
	if e == nil || e.relayed == "" {
		return nil
	}
	return slices.Concat([]byte(ackPrefix+e.relayed), consumer[len(ackPrefix):], numbers[len(markRelayed):])
}

// setTwin records that the peer has subscribed to the short acknowledgement subjects of a consumer,
// or has unsubscribed.
func (c *conn) setTwin(filter []byte, present bool) {
	consumer, _ := cutTokens(filter, 4)
	c.mu.Lock()
	defer c.mu.Unlock()
	if twins := c.replies.acks.twins; !present {
		delete(twins, twinKey(consumer))
	} else if len(twins) < maxTwins {
		twins[twinKey(consumer)] = true
	}
}

// expectFlow asks the peer for the answers to a consumer's flow control. The caller holds mu.
func (c *conn) expectFlow(reply []byte) { c.expect(reply[:bytes.LastIndexByte(reply, '.')+1], "*") }

// expectStalled is expectFlow for a heartbeat, which may repeat a request that an earlier connection
// has carried.
func (c *conn) expectStalled(hdr []byte) {
	if flow, _ := wire.HeaderValue(hdr, "Nats-Consumer-Stalled"); hasPrefix(flow, flowPrefix) && subject.ValidLiteral(flow) && !bytes.ContainsAny(flow, separators) {
		c.expectFlow(flow)
	}
}

// expect asks the peer for the messages on prefix followed by the wildcards. The caller holds mu.
func (c *conn) expect(prefix []byte, wildcards string) *expectation {
	expected := c.replies.acks.expected
	e := expected[string(prefix)]
	if e == nil {
		if len(expected) >= maxExpected {
			c.forgetOldest()
		}
		e = &expectation{filter: string(prefix) + wildcards}
		c.addExpected(e.filter[:len(prefix)], e)
	}
	e.used = time.Now()
	return e
}

// addExpected enters a new expectation. The caller holds mu.
func (c *conn) addExpected(prefix string, e *expectation) {
	a := &c.replies.acks
	a.expected[prefix] = e
	c.announceExpected(e, 1)
	a.added++
	if a.added >= max(pruneAfter, len(a.expected)/4) {
		a.added = 0
		select {
		case a.grown <- struct{}{}:
		default:
		}
	}
}

func (c *conn) announceExpected(e *expectation, delta int) {
	if c.rights.receive.PermitsSome(e.filter, "") {
		c.announce(broker.Interest{Subject: e.filter}, delta)
	}
}

// forgetOldest drops the quarter of the expectations that has been unused longest.
func (c *conn) forgetOldest() {
	expected := c.replies.acks.expected
	byAge := slices.SortedFunc(maps.Keys(expected), func(a, b string) int { return expected[a].used.Compare(expected[b].used) })
	for _, prefix := range byAge[:len(byAge)/4] {
		c.announceExpected(expected[prefix], -1)
		delete(expected, prefix)
	}
}

// carryKey identifies the connections that take over each other's expectations.
func (c *conn) carryKey() string {
	if c.about.Spoke {
		return c.replies.acks.prefix
	}
	return c.replies.acks.prefix + c.about.Name
}

// expectations returns copies of the expectations that have been unused for less than idle.
func (c *conn) expectations(idle time.Duration) map[string]*expectation {
	c.mu.Lock()
	defer c.mu.Unlock()
	recent := map[string]*expectation{}
	for prefix, e := range c.replies.acks.expected {
		if time.Since(e.used) < idle {
			recent[prefix] = new(*e)
		}
	}
	return recent
}

// takeOver asks the peer for what its previous connection expected. The peer's clients may still
// hold deliveries.
func (c *conn) takeOver(recent map[string]*expectation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for prefix, e := range recent {
		c.addExpected(prefix, e)
	}
}
