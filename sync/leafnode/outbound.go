package leafnode

import (
	"strconv"
	"strings"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
)

// This file sends this server's interest and messages to the peer.

const (
	// responsePrefix begins the reply subject of a request that has crossed an import. Its tokens
	// are random, so the peer's response needs no permission.
	responsePrefix = guard.ResponsePrefix
	separators     = " \t\r\n\x00" // no argument of an operation can contain these
	inboxPrefix    = "_INBOX"
	// maxSubjects bounds the subjects in one line, in bytes. The peer closes the connection at a line
	// of 64 KiB, which an MQTT topic could fill.
	maxSubjects = 32 << 10
)

// announceAll tells the peer this server's interest, now and whenever it changes.
func (c *conn) announceAll() {
	c.leaf.WatchAll(func(in broker.Interest, delta int) {
		if c.wants(in) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.announce(c.forPeer(in), delta)
		}
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.announce(broker.Interest{Subject: c.loop}, 1)
	if retained := (broker.Interest{Subject: guard.MQTTRetainedPrefix + ">"}); c.s.broker.RetainsMQTT() && c.wants(retained) {
		c.announce(retained, 1)
	}
}

// wants reports whether the peer is told of an interest.
func (c *conn) wants(in broker.Interest) bool {
	switch subj := in.Subject; {
	case len(subj)+len(in.Queue) > maxSubjects, strings.ContainsAny(subj, separators), strings.ContainsAny(in.Queue, separators):
		return false
	case subj == ackPrefix+">", subj == flowPrefix+">": // the peer would send those of its own consumers too; see acks.go
		return false
	case subj == "$SYS.REQ.USER.INFO", subj == "$SYS.REQ.HUB.STATE", guard.Classify(subj) == guard.Marker: // each server serves these itself
		return false
	case hasPrefix(subj, guard.LoopPrefix), hasPrefix(subj, responsePrefix) && strings.HasSuffix(subj, ".*"):
		return true
	case hasPrefix(subj, inboxPrefix) && c.responses.permission != nil:
		return true
	case c.responses.permission != nil && len(c.rights.receive.Allow) == 0:
		return false
	}
	return c.rights.receive.PermitsSome(in.Subject, "")
}

// announce changes the number of receivers that the peer knows for an interest. The caller holds mu.
func (c *conn) announce(in broker.Interest, delta int) {
	if c.announced == nil {
		c.announced = map[broker.Interest]int{}
	}
	before := c.announced[in]
	now, verb, args := before+delta, "LS+ ", in.Subject
	c.announced[in] = now
	if now <= 0 {
		delete(c.announced, in)
		verb = "LS- "
	}
	if in.Queue == "" && before > 0 == (now > 0) {
		return
	}
	switch group := c.groupOnWire(in); {
	case group == "":
	case now > 0:
		args += " " + group + " " + strconv.Itoa(now)
	default:
		args += " " + group
	}
	c.enqueue([]byte(verb + args + "\r\n"))
}

// Reasons for which a message is not sent to the peer.
const (
	refusedClosed   = "the leaf-node connection has ended"
	refusedDraining = "a stop or a reload is ending the leaf-node connection"
	refusedDenied   = "the leaf-node connection denies the subject"
	refusedRollup   = "the leaf-node connection denies some subjects of the rollup's pattern"
	refusedOwnAck   = "the acknowledgement is for a consumer of this server"
	refusedNoClient = "only the requests of clients reach the APIs of a leaf node"
	refusedReply    = "the reply subject leads to a bucket or an API, so the request does not cross a leaf-node connection"
	refusedTooLong  = "the subject is too long for a leaf node"
	refusedTooLarge = "the message exceeds max_payload that the peer had when it connected; raise it there, and restart one of the two servers"
	refusedOversize = "with the headers that servers have added, the message exceeds max_payload; raise it here and at the peer"
)

// refuses implements [broker.LeafOptions.Refuses].
func (c *conn) refuses(m *broker.LeafMsg) string {
	subj, plain := c.replies.targetAtPeer(m.Target())
	var queue string
	if len(m.Groups) > 0 {
		queue = m.Groups[0]
	}
	switch {
	case c.ctx.Err() != nil:
		return refusedClosed
	case len(m.Subject)+len(m.To)+len(m.Reply) > maxSubjects:
		return refusedTooLong
	case c.domain.withholds(m.Target()):
		return refusedDomain
	case isShortAck(m.Target()):
		return refusedOwnAck
	case len(subj) == 0, !c.rights.send.Permits(plain, queue), !c.rights.send.PermitsOriginal(plain, queue):
		return refusedDenied
	case guard.MadeByLink(plain) && guard.Matches(c.rights.send.Deny, guard.Inner(plain), queue):
		return refusedDenied
	case len(m.To) == 0 && broker.RollsUpPattern(plain, m.Header) && !c.rights.send.PermitsAll(string(plain)):
		return refusedRollup
	case (!m.Request || len(m.To) > 0) && (guard.Classify(plain).IsRequest() || hasPrefix(plain, ackPrefix)):
		return refusedNoClient
	case len(m.Reply) > 0 && !c.account.Answerable(m.Reply):
		return refusedReply
	case c.draining.Load():
		return refusedDraining
	}
	return ""
}

// forward implements [broker.LeafOptions.Send].
func (c *conn) forward(m *broker.LeafMsg) {
	subj, plain := c.replies.targetAtPeer(m.Target())
	hdr := m.Header
	if !c.headers {
		hdr = nil
	} else if guard.Classify(plain).IsRequest() {
		hdr = broker.WithoutRequester(hdr) // the peer would look for the account that the header names
	}
	size := len(hdr) + len(m.Data)
	if reason := c.tooLarge(size); reason != "" { // the peer would close the connection
		c.dropOutbound(causeTooLarge, m.Subject, reason)
		c.s.oversize.report(c.about.Name)
		return
	}
	c.sampleExport(m)
	imported, groups := c.importedAcks(m.Reply), c.withExports(m)
	c.mu.Lock()
	defer c.mu.Unlock()
	if imported != nil {
		c.expect(imported, ">")
	}
	line := append(c.replies.line[:0], "LMSG "...)
	if len(hdr) > 0 {
		line[0] = 'H'
	}
	line = append(append(line, subj...), ' ')
	marked := c.origins && !m.Request
	switch {
	case len(groups) == 0 && !marked:
	case len(m.Reply) == 0:
		line = append(line, "| "...)
	default:
		line = append(line, "+ "...)
	}
	if len(m.Reply) > 0 {
		line = append(c.appendReply(line, m), ' ')
		c.responses.expect(m.Reply)
	} else if len(m.Data) == 0 && !m.Request {
		c.expectStalled(hdr)
	}
	for _, group := range groups {
		line = append(append(line, group...), ' ')
	}
	if marked {
		line = append(line, notRequest+" "...)
	}
	if len(hdr) > 0 {
		line = append(strconv.AppendInt(line, int64(len(hdr)), 10), ' ')
	}
	line = append(strconv.AppendInt(line, int64(size), 10), "\r\n"...)
	c.replies.line = line
	c.enqueue(line, hdr, m.Data, line[len(line)-2:])
	c.queue.countMessage()
	c.counters.outMsgs.Add(1)
	c.counters.outBytes.Add(uint64(size))
}
