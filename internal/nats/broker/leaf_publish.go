package broker

import (
	"bytes"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker/sender"
)

// This file publishes the messages of leaves, by the rules for clients in publish.go.

// Verdict says what became of a leaf's message.
type Verdict uint8

// The verdicts of [LeafBatch.Publish].
const (
	Delivered        Verdict = iota // at least one receiver took the message
	NoReceiver                      // the message was accepted, but no receiver took it
	DroppedByMapping                // a mapping dropped the message
	DeniedSubject                   // the leaf may not publish to the subject
	DeniedReply                     // the reply subject is reserved
	Malformed                       // a subject is invalid or longer than max_control_line
	TooLarge                        // the message exceeds max_payload
	NotStored                       // a stream has the subject, and the message is [LeafMsg.Unstorable]; subscribers have got it
	StreamExported                  // a message from the hub has found no receiver but an exported stream, which takes none
	GroupDenied                     // the hub has chosen a queue group whose members may not read the message; other subscribers have got it
)

func (v Verdict) String() string {
	return [...]string{
		"delivered", "no receiver", "dropped by a mapping", "the permissions forbid the subject",
		"the reply subject is reserved", "invalid subject", "larger than max_payload", "no stream may store it",
		"its stream is exported", "the permissions of a queue group's members forbid the subject",
	}[v]
}

// serverHeaderRoom is the number of bytes by which a response or a consumer's delivery from a leaf
// may exceed max_payload, because servers add headers to stored messages.
const serverHeaderRoom = 64 << 10

// LeafBatch publishes the messages that arrived in one read from a leaf's connection. It is not
// safe for concurrent use, but a leaf may have several batches at once. All leaves of an account
// share a pool of batches, so an idle leaf holds no cache of subjects.
type LeafBatch struct {
	leaf *Leaf
	pub  *Publisher
}

// Account returns the account that the leaf belongs to.
func (l *Leaf) Account() *Account { return l.acc }

// Batch begins a batch. The caller ends it with [LeafBatch.Flush].
func (l *Leaf) Batch() *LeafBatch {
	b, ok := l.acc.leafBatches.Get().(*LeafBatch)
	if !ok {
		b = &LeafBatch{pub: newPublisher(l.acc, nil)}
	}
	b.leaf = l
	b.pub.Pace(l.done)
	return b
}

// Flush sends the batch's messages and ends the batch, which must not be used again. Like a client's
// read loop, it waits for receivers that are far behind. Call it with no lock held.
func (b *LeafBatch) Flush() {
	p := b.pub
	p.afterRead()
	p.flush(true)
	p.backlogs, p.done, b.leaf = nil, nil, nil
	p.acc.leafBatches.Put(b)
}

// Publish checks and routes a message, which it does not retain. Handlers run during the call, and
// may block. The caller must check that a reply subject below [LinkReplyPrefix] or $JS.ACK belongs
// to the leaf. Publish never sends "no responders".
func (b *LeafBatch) Publish(m *LeafMsg) Verdict { return b.pub.publishForLeaf(b.leaf, m, nil) }

// publishForLeaf implements [LeafBatch.Publish]. t is the trace of a dry run, or nil.
func (p *Publisher) publishForLeaf(l *Leaf, m *LeafMsg, t *Trace) Verdict {
	srv := p.acc.srv
	set, own := srv.set.Load(), p.acc.set.Load()
	valid := func(s []byte) bool { return len(s) <= set.MaxControlLine && subject.ValidPublished(s) }
	if !valid(m.Subject) || len(m.To) > 0 && !valid(m.To) || len(m.Reply) > 0 && !valid(m.Reply) {
		return Malformed
	}
	limit := max(minLimit(set.MaxPayload, own.MaxPayload), 0)
	if m.Answer || len(m.To) > 0 {
		limit += serverHeaderRoom
	}
	if len(m.Header)+len(m.Data) > limit {
		return TooLarge
	}

	msg := message{provenance{sender: &l.o.Client, request: m.Request, trace: t}, m.Target(), m.Subject, m.Reply, m.Header, m.Data}
	allGroups, served := m.AllGroups || m.Answer, m.Served
	if own.maps != nil && len(m.To) == 0 {
		to, keep := p.applyMappings(own.maps, m.Subject, t)
		if !keep {
			return DroppedByMapping
		}
		if !bytes.Equal(to, m.Subject) { // the leaf chose its queue groups for the unmapped subject, so deliver to all groups
			if m.Denies != nil && m.Denies(to) {
				return DeniedSubject
			}
			msg.to, msg.subj, allGroups, served = to, to, true, nil
		}
	}
	perms := l.perms.Load()
	switch {
	case len(msg.hdr) > 0 && RollsUpPattern(msg.to, msg.hdr) && (m.Answer || !l.o.Kind.mayPublishAll(perms, msg.to)):
		return DeniedSubject
	case m.Answer: // no permission check: the requester chose this subject, not the leaf
		msg.src.request = m.Request && srv.serverReply(msg.to)
	case !srv.mayPublish(perms, msg.to):
		return DeniedSubject
	}
	if len(m.Reply) > 0 && !l.o.Kind.mayUseReply(perms, m.Reply) {
		return DeniedReply
	}
	if set.SenderHeaders {
		msg.hdr = sender.Strip(msg.hdr)
	}
	if wantsTrace(msg.hdr) { // message tracing does not continue across a link, so disable the header
		msg.hdr = WithoutTrace(msg.hdr)
	}

	r := p.ensureLeaves()
	if m.route == nil && len(m.To) == 0 && !m.Answer && len(msg.hdr) > 0 {
		p.handleMQTT(l, &msg)
		if t == nil {
			p.noteUnreachable(&msg, m)
		}
		if t == nil && !allGroups {
			r.expectShared(&msg, m.Groups)
		}
	}

	msg.src.groupsOnly, r.served, r.onward = m.GroupsOnly, served, m.Onward
	r.from, r.viaExport, r.limited, r.groups = l, m.Exported && !l.traits.toHub, !allGroups, m.Groups
	// A request may have been passed back over the link that it came from, gaining a
	// LinkReplyPrefix at each crossing. Its response must then cross the link twice too, and loses
	// one prefix each time. So a response that still has such a prefix may go back to the leaf that
	// sent it.
	r.echo = m.Answer && isLinkReply(msg.to)
	r.unstorable, r.declined, r.uncaptured, r.groupDenied = m.Unstorable, false, false, false
	var delivered bool
	if m.route != nil {
		checked := msg // so that other messages stay on the stack
		delivered = m.route(p, &checked)
	} else if e := p.cache.Lookup(msg.to); t != nil {
		delivered = p.routeTraced(e, &msg)
	} else {
		delivered = p.route(e, &msg)
	}
	if len(r.unserved) > 0 {
		r.reportUnserved(p.acc)
	}
	r.from, r.limited, r.groups, r.served = nil, false, nil, nil
	r.noStream, r.viaExport, r.unstorable, r.onward = false, false, false, false
	switch live := m.route == nil; { // not a retained value
	case r.declined:
		return NotStored
	case live && r.groupDenied:
		return GroupDenied
	case live && r.uncaptured && !delivered:
		return StreamExported
	case !delivered:
		return NoReceiver
	}
	return Delivered
}

// LinkReplyPrefix begins a reply subject that has crossed the link between an edge and its hub:
// _PR_.ID.TAG.X, where X is the original reply subject. The link checks ID and TAG. The broker
// checks a client's permissions against X. So only subscriptions that spell out the prefix match
// such a subject. Otherwise the permission for an inbox would reach a subscriber of "*.*.*.>".
const LinkReplyPrefix = guard.LinkPrefix

// The form of ID and TAG in a subject that begins with [LinkReplyPrefix].
const (
	LinkHubID     = guard.LinkHubID
	LinkEdgeIDLen = guard.LinkEdgeIDLen
	LinkTagLen    = guard.LinkTagLen
)

func isLinkReply(subj []byte) bool { return bytes.HasPrefix(subj, []byte(LinkReplyPrefix)) }

// MadeByLink is [guard.MadeByLink].
func MadeByLink(subj string) bool { return guard.MadeByLink(subj) }

// InnerReply is [guard.Inner].
func InnerReply(subj []byte) []byte { return guard.Inner(subj) }
