package broker

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/topic"
	"petiole/internal/nats/wire"
)

// This file sends messages to leaves.

// LeafMsg is a message on its way to or from a leaf.
type LeafMsg struct {
	Subject, Reply, Header, Data []byte
	// To is the subject to route by, if it differs from Subject; see [Publisher.Deliver].
	To []byte
	// Groups lists the queue groups that the receiving side must deliver to.
	Groups []string
	// GroupsOnly is set if the receiving side's other subscribers get the message through another copy.
	GroupsOnly bool
	// Request is set if a client chose the subject and had the permission to publish there.
	// Handlers that act for a client take only such messages; see [Requests].
	Request bool
	// Exported is set if the message was stored at the edge by a stream that is exported to the
	// hub. No stream of the link's account then stores it, because that gets it through the export.
	Exported bool
	// ForSession is set if a persistent MQTT session or a shared subscription at the hub wants the message.
	ForSession bool
	// Foreign is set if the message is marked with [Forwarded.MarkForeign].
	Foreign bool
	// Paced is set for a delivery whose consumer pauses while the leaf is congested.
	Paced bool

	// AllGroups makes [LeafBatch.Publish] deliver to every queue group, whatever Groups says.
	AllGroups bool
	// Served lists the exceptions to AllGroups: the groups that have got the message at the sending side.
	Served []string `json:"-"`
	// Answer tells [LeafBatch.Publish] that the message is a response: this server sent its subject
	// to the leaf as a reply subject. The message then needs no permission, and reaches every queue
	// group.
	Answer bool

	// Onward tells [LeafBatch.Publish] at a site that the message leaves for head office as Exported.
	Onward bool `json:"-"`
	// Unstorable tells [LeafBatch.Publish] that no stream may take the message.
	Unstorable bool
	// Denies reports whether [LeafBatch.Publish] must refuse the subject to which a mapping has moved
	// the message. It may be nil.
	Denies func(mapped []byte) bool `json:"-"` // nodes exchange kept messages as JSON

	// route, if set, replaces the retaining and routing of a leaf's message that has passed the checks.
	route func(*Publisher, *message) (delivered bool)

	holders *atomic.Int32 // see Hold; set only in a kept message
	owner   *leafRouting  // the sending publisher's state; set only while the broker is sending the message to leaves
}

// Target returns the subject whose subscribers get the message.
func (m *LeafMsg) Target() []byte {
	if len(m.To) > 0 {
		return m.To
	}
	return m.Subject
}

// Size returns the approximate size of the message in bytes.
func (m *LeafMsg) Size() int {
	return len(m.Subject) + len(m.To) + len(m.Reply) + len(m.Header) + len(m.Data)
}

// Keep returns a copy that outlives the call of [LeafOptions.Send]. All leaves that keep a message
// share its bytes, so the copy must not be modified.
func (m *LeafMsg) Keep() *LeafMsg {
	var kept *LeafMsg
	if r := m.owner; r == nil || m != &r.msg {
		kept = m.clone()
	} else {
		if r.kept == nil || len(r.kept.Reply) != len(m.Reply) || len(r.kept.Header) != len(m.Header) || r.kept.Exported != m.Exported || r.kept.ForSession != m.ForSession {
			r.kept = m.clone()
		}
		kept = r.kept
	}
	if len(m.Groups) == 0 {
		return kept
	}
	own := *kept
	own.Groups, own.GroupsOnly = slices.Clone(m.Groups), m.GroupsOnly
	return &own
}

// Shared reports whether other leaves get the message too. Call it during [LeafOptions.Send].
func (m *LeafMsg) Shared() bool { return m.owner != nil && len(m.owner.copies) > 1 }

// clone copies the message, except for the fields Groups and GroupsOnly. One allocation holds all bytes.
func (m *LeafMsg) clone() *LeafMsg {
	kept := &struct {
		LeafMsg
		n atomic.Int32
	}{LeafMsg: *m}
	c, buf := &kept.LeafMsg, make([]byte, 0, m.Size())
	for _, field := range [...]*[]byte{&c.Subject, &c.To, &c.Reply, &c.Header, &c.Data} {
		if len(*field) == 0 {
			*field = nil // even an empty slice would keep the publisher's buffer from being freed
			continue
		}
		buf = append(buf, *field...)
		*field = buf[len(buf)-len(*field) : len(buf) : len(buf)]
	}
	c.Groups, c.GroupsOnly, c.owner, c.holders = nil, false, nil, &kept.n
	return c
}

// Hold counts a queue that holds the bytes of a kept message. It reports whether no other does.
func (m *LeafMsg) Hold() (first bool) { return m.holders.Add(1) == 1 }

// Release undoes Hold. It reports whether no queue holds the bytes any more.
func (m *LeafMsg) Release() (last bool) { return m.holders.Add(-1) == 0 }

// leafRouting is the state that a publisher needs for leaves. It is allocated on first use, so
// publishers that never meet a leaf pay only a nil check.
type leafRouting struct {
	// The following fields, up to and including the field held, describe the message across all
	// accounts that it enters through imports. Read them from the publisher that Publisher.first
	// returns.
	from        *Leaf        // the leaf that published the message
	echo        bool         // the message may be sent back to the leaf that published it, and to uplinks
	noStream    bool         // no stream may take the message
	viaExport   bool         // the streams of the leaf's account get the message through an export
	onward      bool         // see LeafMsg.Onward
	unstorable  bool         // see LeafMsg.Unstorable
	declined    bool         // a stream would have taken the unstorable message
	uncaptured  bool         // see Msg.ReportUncaptured
	groupDenied bool         // see Publisher.noteUnserved
	unserved    []string     // see leafRouting.expectShared
	answered    bool         // a stream took the message, and answers its publisher
	exported    bool         // a stream that is exported to the hub took the message
	claimed     bool         // a handler passes the message to the hub itself; see Msg.ClaimForHub
	upload      string       // the subject of a handler that has called Msg.NoteUpload
	held        []heldForHub // messages for the hub that came through imports; they are sent once it is known whether a stream stored the message

	// The remaining fields apply only in this publisher's own account.
	shortAck []byte   // the buffer for a reply subject; see Publisher.leafMsg
	limited  bool     // only the queue groups listed in the field groups get the message
	groups   []string // the queue groups that get the message if the field limited is set
	served   []string // see LeafMsg.Served
	copies   []leafCopy
	refusers []*Leaf   // the leaf nodes that have been told of their refusal of the message
	slots    []int32   // for each Leaf.slot, the index of that leaf's entry in the field copies; see copyFor
	msg      LeafMsg   // the argument of the leaves' callbacks
	group    [1]string // backing array for msg.Groups during a call of LeafOptions.Refuses
	kept     *LeafMsg  // the copy made by LeafMsg.Keep, which all leaves share
}

// leafCopy records that one leaf is to get the current message, and for which queue groups.
type leafCopy struct {
	leaf    *Leaf
	groups  []string
	plain   bool // the copy is also for subscribers outside of groups
	session bool // see LeafMsg.ForSession
}

// heldForHub is a copy of a message that is to be sent to the hub, but came through an import. It
// waits until routing has finished in all accounts, because a stream may still store the message.
type heldForHub struct {
	leaf *Leaf
	msg  *LeafMsg
}

func (p *Publisher) ensureLeaves() *leafRouting {
	if p.leaves == nil {
		p.leaves = new(leafRouting)
	}
	return p.leaves
}

// first returns the publisher that began to route the current message, before any import.
func (p *Publisher) first() *Publisher {
	if p.outer != nil {
		return p.outer
	}
	return p
}

// leafMsg returns the current message as leaves see it. A delivery of our own consumers always has the short
// acknowledgement subject there, because a link or a leaf node gives it a scope that leads back to this server.
func (p *Publisher) leafMsg() *LeafMsg {
	r := p.ensureLeaves()
	r.msg = LeafMsg{Subject: p.subj, To: p.shownTo(), Reply: p.reply, Header: p.hdr, Data: p.data, Request: p.src.request, Foreign: p.src.foreign, owner: r}
	if short, ok := guard.AppendUnscopedAck(r.shortAck[:0], p.reply, p.acc.srv.set.Load().Domain); ok {
		r.shortAck, r.msg.Reply = short, short
	}
	return &r.msg
}

// The reasons why a leaf or a stream does not get a message.
const (
	refusedReturn  = "the message came over this link"
	refusedFromHub = "the message came from the hub"
	refusedNoRight = "the permissions of the link forbid the subject"
	refusedAccess  = "the permissions of the subscribers at the other end forbid the subject"
	refusedOther   = "the subscribers at the other end want another subject"
	refusedStandby = "only MQTT sessions that are away subscribe, and they keep only publications at QoS 1 and 2"
)

// refusal returns why the leaf does not take the current message of p, or "".
func (s *LeafSubscription) refusal(p *Publisher) string {
	l := s.leaf
	if r := p.first().leaves; r != nil && r.from != nil && !r.echo {
		if l.o.Kind.returnsTo(s, r.from, p) {
			return refusedReturn
		}
		if r.from.traits.toHub && l.traits.toHub {
			return refusedFromHub
		}
	}
	switch {
	case p.storedFrom().is(l):
		return refusedReturn
	case s.closed.Load() && (!s.retired.Load() || l.closed.Load()):
		return refusedEnded
	case s.only != "" && s.only != text(p.to):
		return refusedOther
	case s.isStandby() && !p.setTakes(s.term, false):
		return refusedStandby
	case s.excludes(p):
		return refusedAccess
	case !s.permitted(text(p.to)):
		return refusedNoRight
	case l.o.Refuses != nil:
		m := p.leafMsg()
		p.leaves.group[0] = QueueName(s.queue)
		if p.leaves.group[0] != "" {
			m.Groups = p.leaves.group[:]
		}
		return l.o.Refuses(m)
	}
	return ""
}

// deliver records that the leaf is to get the message. The message is sent only after routing has
// finished, so that the leaf gets it once even if several of its subscriptions match.
func (s *LeafSubscription) deliver(p *Publisher) bool {
	if why := s.refusal(p); why != "" {
		s.leaf.o.Kind.refused(p, s.leaf, why)
		if why == refusedAccess {
			p.noteWithheld(QueueName(s.queue))
		}
		return false
	}
	if p.skipSlow && s.backlog(p.to) != nil {
		return false
	}
	c, queue := p.ensureLeaves().copyFor(s.leaf), QueueName(s.queue)
	c.session = c.session || s.leaf.traits.toHub && (s.isStandby() || strings.HasPrefix(queue, topic.SharePrefix))
	if queue != "" {
		c.groups = append(c.groups, queue)
		if !s.IsSpare() {
			p.noteServed(queue)
		}
	} else {
		c.plain = true
	}
	return true
}

// copyFor returns the leaf's entry in r.copies, the list of leaves that are to get the current
// message, and adds one if necessary. It finds the entry in constant time through the index table
// r.slots. That table is never cleared: a stale index is recognized because the entry there belongs
// to another leaf.
func (r *leafRouting) copyFor(l *Leaf) *leafCopy {
	n := len(r.copies)
	if n > 0 {
		if r.copies[0].leaf == l { // check the first entry directly, so that a message for one leaf needs no slots table
			return &r.copies[0]
		}
		if missing := int(l.slot) + 1 - len(r.slots); missing > 0 {
			r.slots = append(r.slots, make([]int32, missing)...)
		}
		if i := int(r.slots[l.slot]); i < n && r.copies[i].leaf == l {
			return &r.copies[i]
		}
		r.slots[l.slot] = int32(n)
	}
	r.copies = slices.Grow(r.copies, 1)[:n+1] // reuse the old element, to keep the capacity of its groups slice
	r.copies[n].leaf = l
	return &r.copies[n]
}

// sendToLeaves sends the current message to each leaf that had a matching subscription, and resets
// the leaf state for the next message.
func (p *Publisher) sendToLeaves() {
	r, forLinks := p.leaves, p.hdr
	if p.passesRetained() { // a link keeps its other end's retained messages equal to those of this account
		forLinks = wire.WithoutHeader(nil, p.hdr, mqttheader.Retain)
	}
	for i, c := range r.copies {
		m := p.leafMsg()
		if !c.leaf.traits.usesMQTTCopies {
			m.Header = forLinks
		}
		m.ForSession = c.session
		m.Paced = len(m.To) > 0 && len(r.copies) == 1 && hasOneReceiver(p.cache.Lookup(m.To))
		m.Groups, m.GroupsOnly = c.groups, !c.plain && p.acc.Clustered() && c.leaf.hasPlain(p.cache.Lookup(p.to))
		c.leaf.o.Kind.send(p, c.leaf, m)
		if crowded := c.leaf.o.Crowded; crowded != nil && len(r.copies) == 1 && p.root.client != nil {
			if short := crowded(); short != nil {
				p.HoldBack(leafBacklog(short), m.Size())
			}
		}
		r.copies[i] = leafCopy{groups: c.groups[:0]}
	}
	for _, h := range r.held {
		m := *h.msg
		p.sendUp(h.leaf, &m)
	}
	clear(r.held)
	clear(r.refusers)
	r.refusers = r.refusers[:0]
	r.copies, r.held, r.msg, r.kept = r.copies[:0], r.held[:0], LeafMsg{}, nil
	r.answered, r.exported, r.claimed, r.upload = false, false, false, ""
}

// hasPlain reports whether the lookup result has a plain subscription of the leaf, or its stand-in. In a
// cluster that may get another copy than the leaf's groups: a node passes a message on if its own members
// do not take it, and two nodes share a leaf that moves.
func (l *Leaf) hasPlain(e *subject.Entry[destination]) bool {
	own := func(d destination) bool {
		s, ok := d.(*LeafSubscription)
		return ok && s.leaf == l
	}
	return slices.ContainsFunc(e.Plain, own) || slices.ContainsFunc(e.Queues, func(g subject.Group[destination]) bool {
		return isStandIn(bareGroup(g.Name)) && slices.ContainsFunc(g.Members, own)
	})
}

// sendUp sends a message to the hub. If a local stream acknowledges the message, it is sent without
// its reply subject, so that its publisher gets only that acknowledgement.
func (p *Publisher) sendUp(l *Leaf, m *LeafMsg) {
	r := p.leaves
	if r.claimed {
		return
	}
	m.Exported = p.isExported()
	if r.answered {
		m.Reply = nil
	}
	l.o.Send(m)
}

// isExported reports whether an export takes the current message to the hub. At a site, an edge's export may
// have brought it to the exported stream.
func (p *Publisher) isExported() bool {
	r, from := p.first().leaves, p.storedFrom()
	return r != nil && (r.exported || r.onward) || from != nil && from.Exported
}

// FromEdge reports whether m has come from an edge of this node.
func (m *Msg) FromEdge() bool {
	r := m.pub.parent.first().leaves
	return r != nil && r.from != nil && r.from.traits == &downlinkTraits
}

// skipsStreams reports whether a stream that has the current message's subject must not take it. It
// notes the refusal of an unstorable message.
func (p *Publisher) skipsStreams() bool {
	switch r := p.first().leaves; {
	case r == nil:
		return false
	case r.noStream, r.viaExport && p.acc == r.from.acc:
		return true
	default:
		r.declined = r.declined || r.unstorable
		return r.unstorable
	}
}

// Capture reports whether the named stream may store the message. A stream's handler calls it
// before it stores anything. A message from the hub is refused if the stream would export it,
// because it would then go back to the hub. The callback exported reports whether an export
// selects m, and whether it may send m itself rather than a summary. It is called only if the server is
// linked to a hub, or has leaf nodes. acks says whether the stream answers on the reply subject.
func (m *Msg) Capture(stream string, acks bool, exported func(*Msg) (selected, sent bool)) bool {
	if m.pub == nil {
		return true
	}
	p := m.pub.parent.first()
	fromHub := p.leaves != nil && p.leaves.from != nil && p.leaves.from.traits.toHub
	if !fromHub && p.acc.srv.uplinks.Load() == 0 && p.acc.leafnodes.Load() == 0 {
		return true
	}
	selected, sent := exported(m)
	if fromHub && selected {
		m.Decline()
		if m.trace != nil {
			m.trace.Stream(stream, "", false, refusedFromHub+", and the stream is exported")
		}
		return false
	}
	r := p.ensureLeaves()
	if sent {
		r.exported = true
		m.NoteUpload()
	}
	r.answered = r.answered || acks && m.pub.parent.src.via != viaStreamImport // a stream import has no way back
	return true
}

// ReportUncaptured follows a refusal by [Msg.Capture] if the message may be meant for that stream. Unless
// another receiver takes it, its verdict is then [StreamExported].
func (m *Msg) ReportUncaptured() { m.pub.parent.first().leaves.uncaptured = true }

// ClaimForHub reports whether the handler may pass m to the hub itself. It may not if m came from
// the hub, or if another handler has claimed m. After a claim the hub's leaf gets no copy of m.
func (m *Msg) ClaimForHub() bool {
	r := m.pub.parent.first().ensureLeaves()
	if r.claimed || r.from != nil && (r.from.traits.toHub || r.from.isSecondWayToHub()) {
		return false
	}
	r.claimed = true
	return true
}

// backlog returns the leaf's queue for the subject if that is too long, and otherwise nil. A sender
// of many messages should wait for it.
func (s *LeafSubscription) backlog(to []byte) Backlog {
	if congested := s.leaf.o.Congested; congested != nil && !s.closed.Load() {
		if short := congested(to); short != nil {
			return leafBacklog(short)
		}
	}
	return nil
}

// leafBacklog is the long queue of a leaf. The channel is closed when the queue is short again.
type leafBacklog <-chan struct{}

// Await implements [Backlog].
func (b leafBacklog) Await(w Wait) {
	t := time.NewTimer(w.Patience)
	defer t.Stop()
	select {
	case <-b:
	case <-t.C:
	case <-w.Done:
	}
}

// Full implements [Backlog]. A leaf drops messages instead of making publishers wait.
func (leafBacklog) Full() bool { return false }
