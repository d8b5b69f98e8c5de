package broker

import (
	"bytes"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/guard"
)

// Peer is another server that has clients in the same account. The account's index holds the peer's
// subscriptions. The peer gets one copy of each matching message, and delivers it to its own
// subscribers.
type Peer interface {
	// Forward sends one copy of a message that has subscribers at the peer. It must not block, and
	// m is valid only during the call. crowded reports that the queue to the peer is long, so the
	// publisher should wait for it after its current batch.
	Forward(m *Forwarded) (crowded bool)
	// Gone reports whether the peer has stopped taking messages, though its subscriptions may still
	// exist.
	Gone() bool
	// Behind reports whether the peer's queue is long.
	Behind() bool
	Backlog
}

// Forwarded is a message on its way from one server to another.
type Forwarded struct {
	Account                      string
	Subject, Reply, Header, Data []byte
	To                           []byte   // the subject to route by, if it differs from Subject; see [Publisher.Deliver]
	Groups                       []string // the queue groups that the peer must deliver to
	Asked                        bool     // a client chose the subject, so handlers may act on the message; see [FromClient]
	// Moves counts how often the message was passed on to another server because the previous one
	// had no members left in the queue groups that Groups lists. If Moves is above 0, only those
	// queue groups get the message, since other subscribers already have it.
	Moves uint8
	// Sole is set if the peer is the request's only receiver. If the peer finds no subscriber, it
	// sends "no responders".
	Sole bool
	// Node is the NODE token if the message was published to _GR_.CLUSTER.NODE.X; see
	// [ReplyPrefix].
	Node []byte
	// Expendable is set if the publisher cannot wait, so a peer that is far behind may drop the
	// message. This field is not sent.
	Expendable bool
	// Note holds trace, latency or confirmation data for the other server's broker, and is usually empty. See
	// [NotePeer].
	Note []byte
	// Partial is set if this server will call Relay again with the same message, for further queue
	// groups. Relay then saves the trace so far in Note, for that next call. This field is not
	// sent.
	Partial bool
	// Answer answers for the parts of a confirmation in Note, if the message has come through a gateway. This
	// field is not sent.
	Answer ConfirmationAnswerer
	// Predates reports whether the message was sent before a leaf came to this node. It may be nil, and is not sent.
	Predates func(*Leaf) bool
}

// Size returns the approximate size of the message in bytes.
func (m *Forwarded) Size() int { return len(m.Subject) + len(m.Reply) + len(m.Header) + len(m.Data) }

// Target returns the subject whose subscribers get the message.
func (m *Forwarded) Target() []byte {
	if len(m.To) > 0 {
		return m.To
	}
	return m.Subject
}

// MaxMoves limits how often a message is passed on to another server because the members of its
// queue group have left.
const MaxMoves = 15

// InterestChange reports that a subscription or handler was added or removed.
type InterestChange struct {
	Account, Subject, Queue string
	Delta                   int    // the change in the number of receivers
	Term                    uint64 // for SubscribeLeader: the subscription with the highest term gets the message
	Access                  string // see Interest.Access
}

// reportInterest passes changes of the account's index to Options.Interest.
func (a *Account) reportInterest(p subject.Place[destination], x *access, delta int) {
	c := InterestChange{Account: a.name, Subject: p.Subject, Queue: p.Queue, Delta: delta, Access: x.announced()}
	switch s := p.V.(type) {
	case *PeerSubscription, *importRoute: // these are not reported to other servers, because every server has its own import routes and peers
		return
	case *Subscription:
		if s.local || s.hidden {
			return
		}
		c.Term = s.term
	case *LeafSubscription:
		c.Term = s.term
		if s.term == 0 && !IsLeaderGroup(s.queue) {
			c.Term = LinkTerm
		}
	}
	a.srv.interest(c)
}

// PeerSubscription is the interest of a peer in a subject.
type PeerSubscription struct {
	place
	weight  weight
	peer    Peer
	gateway Gateway // the peer, if it is another cluster
	pauser  Pauser  // the peer, if it implements Pauser
	key     string  // the key given to SubscribeLeader at the peer; passed to pauser.Paused
	group   string  // the queue group as the peer knows it
	term    uint64  // for SubscribeLeader: the subscription with the highest term gets the message
	setTerm uint64  // the term, if the subscription belongs to a HandlerSet at the peer
}

// SubscribePeer forwards messages on subj to the peer. For a queue group, call it once per member
// at the peer, so that members on all servers are equally likely. It fails if subj is invalid.
func (a *Account) SubscribePeer(peer Peer, subj, queue string) (*PeerSubscription, error) {
	return a.SubscribePeerTerm(peer, subj, queue, 0, "")
}

// SubscribePeerTerm is [Account.SubscribePeer] for interest that may be a leader subscription, or have
// an [Interest.Access].
func (a *Account) SubscribePeerTerm(peer Peer, subj, queue string, term uint64, access string) (*PeerSubscription, error) {
	if strings.HasPrefix(queue, remoteGroup) {
		return nil, fmt.Errorf("subscribe a peer to %q: the queue group %q is reserved", subj, queue)
	}
	s := &PeerSubscription{acc: a, subject: subj, queue: queue, peer: peer, group: queue, term: term}
	s.access.Store(newAccess(guard.ParseAccess(access)))
	if IsLeaderGroup(queue) {
		s.key = LeaderKey(queue)
	} else if term != LinkTerm {
		s.setTerm = term
	}
	return s.open()
}

func (s *PeerSubscription) open() (*PeerSubscription, error) {
	if !subject.Valid(s.subject) {
		return nil, fmt.Errorf("subscribe a peer to %q: %w", s.subject, subject.ErrInvalid)
	}
	s.pauser, _ = s.peer.(Pauser)
	s.precision = precisionOf(s.subject)
	s.enter(s, true)
	s.acc.own.Add(1)
	return s, nil
}

// Close ends the subscription. Further calls do nothing.
func (s *PeerSubscription) Close() {
	if !s.closed.Swap(true) {
		s.leave(s, true)
		s.acc.own.Add(-1)
	}
}

func (s *PeerSubscription) live() bool { return !s.closed.Load() && !s.peer.Gone() }

// paused returns the queue of messages for this leader subscription (see [Account.SubscribeLeader])
// if the peer has reported that its handler does not keep up. Otherwise it returns nil.
func (s *PeerSubscription) paused() Pause {
	if s.pauser == nil || s.key == "" {
		return nil
	}
	return s.pauser.Paused(s.acc.name, s.key)
}

// backlog returns the long queue on the way to this subscription, or nil if there is none. A sender
// of many messages should wait for it.
func (s *PeerSubscription) backlog(to []byte) Backlog {
	switch {
	case s.peer.Behind():
		return s.peer
	case s.pauser == nil:
		return nil
	}
	if pause := s.pauser.Paused(s.acc.name, WholeAccount); pause != nil {
		return pause
	}
	if IsLeaderGroup(s.group) {
		return s.paused()
	}
	return s.pauser.SlowReader(s.acc.name, text(to))
}

// consumerBacklog is like backlog, for a sender that pauses.
func (s *PeerSubscription) consumerBacklog(to []byte) Backlog {
	b := s.backlog(to)
	if b != nil || s.term != LinkTerm || s.key != "" {
		return b
	}
	if w, ok := s.peer.(Windowed); ok {
		if open := w.WindowFull(); open != nil {
			return leafBacklog(open)
		}
	}
	return nil
}

// Reaches reports whether a message on subj would go to the peer. With a nil peer it reports
// whether the subject has any interest.
func (p *Publisher) Reaches(peer Peer, subj []byte) bool {
	e := p.cache.Lookup(subj)
	if peer == nil {
		return !e.Empty()
	}
	at := func(d destination) bool {
		s, ok := d.(*PeerSubscription)
		return ok && s.peer == peer
	}
	return slices.ContainsFunc(e.Plain, at) ||
		slices.ContainsFunc(e.Queues, func(g subject.Group[destination]) bool { return slices.ContainsFunc(g.Members, at) })
}

// deliver records that the peer is to get the message. The message is sent only after routing has
// finished, so that the peer gets it once even if several of its subscriptions match.
func (s *PeerSubscription) deliver(p *Publisher) bool {
	if !p.src.via.reachesPeer(s) || !s.live() || p.skipSlow && s.backlog(p.to) != nil || p.storedFrom() != nil && IsLeaderGroup(s.group) {
		return false
	}
	if s.setTerm != 0 && !p.setTakes(s.setTerm, s.group != "" && isQueueTerm(s.setTerm)) { // older servers do not announce connected sessions
		return false
	}
	// The peer would pass on what its members may not read, but never to another cluster, nor from leaves to clients.
	if s.queue != "" && s.mustRefuse(p) {
		p.noteWithheld(QueueName(s.queue))
		return false
	}
	if p.src.confirmation != nil && s.formerQueue(p) {
		return false
	}
	if !p.admit(s.paused()) || p.src.confirmation != nil && !s.joinConfirmation(p) {
		return true
	}
	if c := p.copyFor(s.peer); s.group != "" {
		c.groups = append(c.groups, s.group)
	}
	return true
}

// mustRefuse reports whether a group's member at the peer cannot take the current message of p.
func (s *PeerSubscription) mustRefuse(p *Publisher) bool {
	switch r := p.src.confirmation; {
	case r == nil || !isQueueTerm(s.setTerm) || AtLeaves(s.queue):
		return s.excludes(p)
	case s.gateway != nil: // another cluster's MQTT queue ignores a message unless askClusters has chosen it
		return !slices.Contains(r.assigned, accounts.StreamID{Account: p.acc.name, Name: s.group})
	}
	return s.excludes(p) && p.readElsewhere(s.group) // or else the queue's leader decides, whose access may be newer
}

// peerCopy records that one other server is to get the current message, and for which queue groups.
type peerCopy struct {
	peer   Peer
	groups []string
	node   []byte
	parts  []remotePart
}

// copyFor returns the peer's entry in p.copies, the list of servers that are to get the current
// message. It adds an entry if necessary.
func (p *Publisher) copyFor(peer Peer) *peerCopy {
	i := slices.IndexFunc(p.copies, func(c peerCopy) bool { return c.peer == peer })
	if i < 0 {
		i = len(p.copies)
		p.copies = slices.Grow(p.copies, 1)[:i+1] // reuse the old element, to keep the capacity of its groups slice
		p.copies[i].peer = peer
	}
	return &p.copies[i]
}

// forward sends the current message once to each peer that had a matching subscription.
func (p *Publisher) forward() {
	if p.forwarded == nil {
		p.forwarded = new(Forwarded)
	}
	m := p.forwarded
	*m = Forwarded{
		Account: p.acc.name, Subject: p.subj, To: p.shownTo(), Reply: p.reply, Header: p.hdr, Data: p.data,
		Asked: p.src.request, Moves: p.src.moves,
		Sole: len(p.reply) > 0 && !p.several && len(p.copies) == 1 && (p.src.sole || p.client != nil && p.client.noResp),
	}
	m.Expendable = p.expendable()
	noted := p.wantsNote()
	for i, c := range p.copies {
		m.Groups, m.Node = c.groups, c.node
		if noted {
			m.Note = p.noteFor(c.peer, c.parts)
			if len(c.parts) > 0 {
				m.Node = nil // only the node at the other end of the gateway can answer
			}
		}
		if p.src.foreign {
			m.MarkForeign()
		}
		if p.passesRetained() {
			m.Groups = append(m.Groups, elsewhereMark)
		}
		pauser, pauses := c.peer.(Pauser)
		if (!pauses || p.admit(pauser.Paused(m.Account, WholeAccount))) && c.peer.Forward(m) {
			p.HoldBack(c.peer, m.Size())
		}
		p.copies[i] = peerCopy{groups: c.groups[:0]}
	}
	*m, p.copies = Forwarded{}, p.copies[:0]
}

// Relay delivers a message that came over a route to this node's subscribers. It forwards the
// message only if a queue group or leader subscription has moved to another node meanwhile. The
// message is sent at the next Flush.
func (p *Publisher) Relay(m *Forwarded) { p.relay(m, viaRoute) }

// RelayGateway delivers a message that came through a gateway to the subscribers of the whole
// cluster. The message is sent at the next Flush.
func (p *Publisher) RelayGateway(m *Forwarded) { p.relay(m, viaGateway) }

func (p *Publisher) relay(m *Forwarded, came via) {
	src := provenance{via: came, sole: m.Sole, moves: m.Moves, foreign: m.Foreign(), elsewhere: slices.Contains(m.Groups, elsewhereMark)}
	if m.Asked {
		src.sender, src.request = p.acc.elsewhere, true
	}
	if len(m.Note) > 0 {
		defer p.openNote(&src, m)()
	}
	to := m.Target()
	if src.confirmation != nil && src.confirmation.entered {
		p.passToQueue(src.confirmation, to)
	}
	e := p.cache.Lookup(to)
	p.begin(&message{src, to, m.Subject, m.Reply, m.Header, m.Data})
	p.several = len(e.Plain)+len(m.Groups) > 1
	if src.confirmation != nil && src.confirmation.StreamsOnly && m.Moves == 0 {
		p.offerToLocalStreams(e)
		p.end()
		return
	}
	taken := false
	if m.Moves == 0 {
		for _, d := range e.Plain {
			if m.Predates == nil || !p.mayRepeat(m, d) {
				taken = p.give(d) || taken
			}
		}
	}
	for i := range e.Queues {
		g := &e.Queues[i]
		if !m.isFor(e, g.Name) && (came != viaGateway || m.Moves > 0 || !isStandIn(bareGroup(g.Name))) { // other clusters take a stand-in for a plain subscription
			continue
		}
		ok := p.relayToGroup(e, g, m)
		if leaves := findGroup(e, leafGroup, g.Name); !ok && leaves != nil {
			ok = p.relayToGroup(e, leaves, m)
		}
		if !ok {
			p.notePassedOver(bareGroup(g.Name))
		}
		taken = p.endGroup(g.Name, ok) || taken
	}
	p.end()
	if !taken && m.Sole {
		status := message{src: provenance{trace: src.trace}, to: m.Reply, subj: m.Reply, hdr: appendNoResponders(nil, m.Subject)}
		p.route(p.cache.Lookup(m.Reply), &status)
	}
}

// mayRepeat reports whether d belongs to an edge that may have sent or got m, the current message, through another
// node. An answer goes to one node only. MQTT's acknowledged messages pass, because their loss would not be counted.
func (p *Publisher) mayRepeat(m *Forwarded, d destination) bool {
	s, ok := d.(*LeafSubscription)
	return ok && !isLinkReply(p.to) && !p.setTakes(setStandbyTerm, false) && m.Predates(s.leaf)
}

// isFor reports whether m must be delivered to the named queue group in the lookup result e. If
// m.Groups lists a group whose only members here are at leaves, those members get the message.
func (m *Forwarded) isFor(e *subject.Entry[destination], group string) bool {
	switch {
	case slices.Contains(m.Groups, group):
		return true
	case strings.HasPrefix(group, spareGroup):
		return slices.Contains(m.Groups, bareGroup(group)) && !hasGroup(e, bareGroup(group))
	case group[:1] == leafGroup:
		return slices.Contains(m.Groups, group[1:]) && findGroup(e, "", group[1:]) == nil
	}
	return IsLeaderGroup(group) && slices.Contains(m.Groups, AnyLeader)
}

// relayToGroup gives m, a message from another server, to a member of the queue group g. If m came
// over a route and this node has no member left, m is forwarded to another node.
func (p *Publisher) relayToGroup(e *subject.Entry[destination], g *subject.Group[destination], m *Forwarded) bool {
	ok := p.deliverMember(g) || p.deliverAgain(e, p.to, g.Name)
	if !ok && p.src.via == viaRoute && m.Moves < MaxMoves {
		p.src.via, p.src.moves = viaRouteMoved, m.Moves+1
		ok = p.deliverMember(g) || p.deliverAgain(e, p.to, g.Name)
		p.src.via = viaRoute
	}
	return ok
}

// FlushRead ends the processing of the messages from one read of a peer's connection. It calls
// Options.AfterRead if a handler ran, and then flushes.
func (p *Publisher) FlushRead() {
	p.afterRead()
	p.Flush()
}

// afterRead calls Options.AfterRead if a handler ran in this batch.
func (p *Publisher) afterRead() {
	if p.handled {
		p.handled = false
		if f := p.acc.srv.set.Load().AfterRead; f != nil {
			f()
		}
	}
}

// shownTo returns the subject that routes the message, if it differs from the subject that
// receivers see; otherwise nil.
func (p *Publisher) shownTo() []byte {
	if bytes.Equal(p.to, p.subj) {
		return nil
	}
	return p.to
}

// SetClusterURLs sets the "host:port" addresses of all servers of the cluster, which INFO lists. If
// they have changed, connected clients get a new INFO.
func (s *Server) SetClusterURLs(urls []string) {
	if old := s.urls.Swap(&urls); old == nil || !slices.Equal(*old, urls) {
		s.announceURLs(false)
	}
}

// SetClusterWebSocketURLs is [Server.SetClusterURLs] for WebSocket clients.
func (s *Server) SetClusterWebSocketURLs(urls []string) {
	if old := s.wsURLs.Swap(&urls); old == nil || !slices.Equal(*old, urls) {
		s.announceURLs(true)
	}
}

// announceURLs sends INFO to the WebSocket clients, or to the others.
func (s *Server) announceURLs(webSocket bool) {
	s.mu.Lock()
	clients := s.admitted()
	s.mu.Unlock()
	set := s.set.Load()
	for _, c := range clients {
		if c.async.Load() && (c.kind == ConnWebSocket) == webSocket {
			c.text(s.infoLine(c, set, c.tls.Load(), infoURLsChanged), false)
			c.flush()
		}
	}
}

// ClientAddrs returns the "host:port" addresses at which remote clients can reach the server. That
// is the advertised address, or else the listening address. An unspecified listening host, such as
// 0.0.0.0, yields all global unicast addresses of the machine, or 127.0.0.1 if it has none.
func (s *Server) ClientAddrs() []string {
	return RemoteAddrs(s.set.Load().Advertise, s.ListenAddr(ConnStandard))
}

// WebSocketAddrs is [Server.ClientAddrs] for the WebSocket port.
func (s *Server) WebSocketAddrs() []string {
	if o := s.set.Load().WebSocket; o != nil {
		return RemoteAddrs(o.Advertise, s.ListenAddr(ConnWebSocket))
	}
	return nil
}

// RemoteAddrs returns the addresses under which other machines reach a listener: the advertised one,
// or else those of at, which may be nil.
func RemoteAddrs(advertised string, at *net.TCPAddr) []string {
	if advertised != "" {
		return []string{advertised}
	}
	if at == nil {
		return nil
	}
	port := strconv.Itoa(at.Port)
	if !at.IP.IsUnspecified() {
		return []string{net.JoinHostPort(at.IP.String(), port)}
	}
	var list []string
	addrs, _ := net.InterfaceAddrs() // on error, fall back to loopback below
	for _, a := range addrs {
		if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() {
			list = append(list, net.JoinHostPort(n.IP.String(), port))
		}
	}
	if len(list) == 0 {
		list = []string{net.JoinHostPort("127.0.0.1", port)}
	}
	return list
}
