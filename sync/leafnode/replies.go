package leafnode

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"slices"

	"petiole/internal/nats/broker"
)

// Reply subjects cross unchanged, as the peer's permissions expect. Only those of gateways and
// acknowledgements (acks.go) are rewritten.
//
// nats-server's gateways turn the reply subject X into _GR_.CCCCCC.NNNNNN.X, and it cuts exactly that
// many characters off. Ours have other lengths. So ours go out with a hash in those two tokens.
// The peer's appear here as _PR_.ID.CCCCCCNNNNNN.X, which needs only the permission for X.

const (
	hashLen = 6
	// routedLen is the length of nats-server's prefix.
	routedLen = len(broker.ReplyPrefix) + 2*(hashLen+1)
	// maxGateways bounds the gateways' prefixes that one connection remembers. There is one for each
	// node of the other clusters.
	maxGateways = 4096
)

// replies is the state of a connection for reply subjects.
type replies struct {
	wrapper string // "_PR_.ID."
	acks    acks

	// These belong to the read loop.
	wrapping      bool // the leaf has subscribed to wrapper
	target, reply []byte

	// The connection's mu guards these.
	gateways map[string]string // our prefix, by the one that the peer got
	line     []byte
}

func newWrapper() string { return broker.LinkReplyPrefix + rand.Text()[:broker.LinkEdgeIDLen] + "." }

// hash returns n characters that stand for s.
func hash(s string, n int) string {
	sum := sha256.Sum256([]byte(s))
	return base32.StdEncoding.EncodeToString(sum[:])[:n]
}

// isRouted reports whether subj has the prefix of nats-server's gateways.
func isRouted(subj []byte) bool {
	return len(subj) > routedLen && broker.CrossedGateway(subj) && subj[routedLen-1] == '.' && subj[routedLen-2-hashLen] == '.' &&
		bytes.Count(subj[:routedLen], []byte(".")) == 3
}

// withoutGateway returns a reply subject without the prefix of our gateways.
func withoutGateway(reply []byte) []byte {
	if broker.CrossedGateway(reply) {
		if parts := bytes.SplitN(reply, []byte("."), 4); len(parts) == 4 {
			return parts[3]
		}
	}
	return reply
}

// targetAtPeer returns the subject under which a message on subj is sent, and the part of it that
// permissions apply to. Both are empty if subj is a malformed reply subject.
func (r *replies) targetAtPeer(subj []byte) (sent, plain []byte) {
	switch {
	case hasPrefix(subj, r.wrapper):
		hashes, x, _ := bytes.Cut(subj[len(r.wrapper):], []byte("."))
		if len(hashes) != 2*hashLen || len(x) == 0 {
			return nil, nil
		}
		return slices.Concat([]byte(broker.ReplyPrefix), hashes[:hashLen], []byte("."), hashes[hashLen:], []byte("."), x), x
	case hasPrefix(subj, r.acks.prefix):
		subj = r.acks.unwrap(subj)
	}
	return subj, subj
}

// appendReply appends the reply subject that the peer gets for m. The caller holds mu.
func (c *conn) appendReply(dst []byte, m *broker.LeafMsg) []byte {
	r, x := &c.replies, withoutGateway(m.Reply)
	switch {
	case hasPrefix(x, ackPrefix):
		dst = c.appendAck(dst, x)
		if len(m.To) > 0 {
			dst = append(append(dst, '@'), m.Subject...)
		}
		return dst
	case hasPrefix(x, flowPrefix):
		c.expectFlow(x)
	case len(x) < len(m.Reply) && len(r.gateways) < maxGateways:
		ours := string(m.Reply[:len(m.Reply)-len(x)])
		h := hash(ours, 2*hashLen)
		theirs := broker.ReplyPrefix + h[:hashLen] + "." + h[hashLen:] + "."
		if r.gateways == nil {
			r.gateways = map[string]string{}
			c.announce(broker.Interest{Subject: broker.ReplyPrefix + ">"}, 1)
		}
		r.gateways[theirs], dst = ours, append(dst, theirs...)
	}
	return append(dst, x...)
}

// targetHere returns the subject under which the peer's message on subj is published, or nil if it
// is not for this server. Permissions apply to plain.
func (c *conn) targetHere(subj []byte) (target, plain []byte) {
	r := &c.replies
	switch {
	case hasPrefix(subj, ackPrefix):
		return c.ackHere(subj), subj
	case !isRouted(subj):
		return subj, withoutGateway(subj)
	}
	x := subj[routedLen:]
	if hasPrefix(x, ackPrefix) || broker.CrossedGateway(x) {
		return nil, x
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r.target = append(append(r.target[:0], r.gateways[string(subj[:routedLen])]...), x...)
	return r.target, x
}

// replyHere returns the reply subject that subscribers get for the peer's one. shown is the message's
// own subject if it is a consumer's delivery.
func (c *conn) replyHere(reply []byte) (here, shown []byte) {
	r, x := &c.replies, reply
	if isRouted(reply) {
		x = reply[routedLen:]
	}
	switch {
	case hasPrefix(x, ackPrefix):
		ack, shown := cutDelivery(x)
		r.reply = r.acks.wrap(r.reply[:0], ack, c.mayAcknowledge(ack))
		return r.reply, shown
	case len(x) == len(reply), hasPrefix(x, flowPrefix):
		return x, nil
	}
	if !r.wrapping {
		r.wrapping = true
		_, _ = c.leaf.Subscribe(r.wrapper+">", "") // fails only if the connection has ended
	}
	hashes := reply[len(broker.ReplyPrefix):]
	r.reply = append(append(append(r.reply[:0], r.wrapper...), hashes[:hashLen]...), hashes[hashLen+1:]...)
	return r.reply, nil
}
