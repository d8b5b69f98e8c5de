package broker

import (
	"cmp"
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/callout"
)

// This file carries confirmations over gateways. The publisher's node joins the confirmation for each stream of
// another cluster that captures the message, as it does over a route. The node at the other end of the
// gateway passes each part on to the stream's leader, and returns the answer.
//
// Each cluster has a queue of its own. Unlike this cluster's queue, it is asked only if one of its
// filters matches. So a cut delays only the messages that the other cluster needs.

// Cluster is another cluster, connected or not.
type Cluster interface {
	Name() string
	Connected() bool
	// ConfirmationPeer returns the gateway to the cluster, or else the reason why no part can be sent.
	ConfirmationPeer() (peer ConfirmationPeer, reason string)
}

// Capture is one subject that a stream of another cluster stores.
type Capture struct {
	Stream, Subject string
	Queue           bool   // the stream is that cluster's queue
	Group           string // the queue group of the queue's filter, if it has one
	Guessed         bool   // the cluster has not announced the filter, but may have it
}

// remoteCapture is what an [Expectation] knows about a stream of another cluster.
type remoteCapture struct {
	Capture
	cluster Cluster
}

// ExpectRemote makes confirmations wait for a stream of another cluster, until Set(nil). c.Subject must be
// valid.
func (a *Account) ExpectRemote(cluster Cluster, c Capture) *Expectation {
	x := &Expectation{acc: a, queue: c.Queue, remote: &remoteCapture{c, cluster}}
	x.Set([]string{c.Subject})
	return x
}

// unknownClusters lists the clusters that may capture any subject.
type unknownClusters struct {
	names []string
	queue string // the name of a queue
}

// ExpectClusters names the clusters whose captures this server does not know yet. No confirmation succeeds
// while there are any. queue is the name that a queue has.
func (s *Server) ExpectClusters(names []string, queue string) {
	s.unknownClusters.Store(&unknownClusters{names, queue})
}

// UnknownClusterReason explains why confirmations fail while [Server.ExpectClusters] names a cluster.
func UnknownClusterReason(name string) string {
	return "cluster " + name + " has not reported its streams since this node started; connect it and start its nodes, or remove it from `gateways` and restart"
}

// IsQueueInterest reports whether a subscription that another cluster has announced with this term is
// a filter of its queue.
func IsQueueInterest(term uint64) bool { return term == setMemberTerm }

// unknownStream is the name in a [Lack] for a stream that an unknown cluster may have. Like the name
// that remoteQueue returns, it has spaces, so no real stream has it.
const unknownStream = "any stream of another cluster"

// remoteQueue returns the target for the queue of another cluster.
func remoteQueue(account, queue, cluster string) target {
	return target{stream: accounts.StreamID{Account: account, Name: queue + " of cluster " + cluster}}
}

// askClusters joins the confirmation of m for the streams of other clusters, and adds the copies for them.
// Call it before m is routed to the receivers in e.
func (p *Publisher) askClusters(e *subject.Entry[destination], m *message) {
	unknown := p.acc.srv.unknownClusters.Load()
	if unknown == nil || string(m.subj) == callout.Subject {
		return
	}
	r := m.src.confirmation
	stream, filters, storedHere := p.acc.remoteCaptures(m.to)
	groups := assignGroups(e, m.to, filters)
	for name, cluster := range groups {
		if cluster != "" {
			r.assigned = append(r.assigned, accounts.StreamID{Account: p.acc.name, Name: name})
		}
	}
	for i, f := range filters {
		first := !slices.ContainsFunc(filters[:i], func(o *remoteCapture) bool { return o.cluster == f.cluster })
		if first && slices.ContainsFunc(filters[i:], func(o *remoteCapture) bool {
			return o.cluster == f.cluster && (o.Group == "" || groups[o.Group] == f.cluster.Name() || len(r.Only) > 0)
		}) {
			p.askRemoteQueue(r, f, groups)
		}
	}
	reason := ""
	for _, name := range unknown.names {
		reason = UnknownClusterReason(name)
		t := remoteQueue(p.acc.name, unknown.queue, name)
		r.noteTaken(t, groups, name)
		r.expect(t, reason)
	}
	anyStream := target{accounts.StreamID{Account: p.acc.name, Name: unknownStream}, string(m.subj)}
	switch {
	case storedHere: // this cluster's stream takes precedence
	case stream != nil && !slices.Contains(r.Skip, anyStream.stream):
		r.assigned = append(r.assigned, accounts.StreamID{Account: p.acc.name, Name: AnyLeader})
		p.askRemoteStream(r, stream, m)
	case stream != nil || reason != "":
		r.assigned = append(r.assigned, accounts.StreamID{Account: p.acc.name, Name: AnyLeader})
		r.expect(anyStream, cmp.Or(reason, reasonSkipped))
	}
}

// noteUnreachable reports a leaf's message at QoS 1 or 2 that a disconnected cluster would store. The message has no
// confirmation, so its publisher cannot repeat it. sent is the message as the leaf has sent it.
func (p *Publisher) noteUnreachable(m *message, sent *LeafMsg) {
	mqtt := p.acc.srv.mqtt.Load()
	if p.acc.srv.unknownClusters.Load() == nil || mqtt == nil || mqtt.Unreachable == nil || !hasQoS(m.hdr) || readsStream(m) {
		return
	}
	stream, captures, storedHere := p.acc.remoteCaptures(m.to)
	groups := assignGroups(p.cache.Lookup(m.to), m.to, captures)
	if stream != nil && !storedHere && !sent.Exported {
		captures = append(captures, stream)
	}
	for _, c := range captures {
		chosen := groups[c.Group] == c.cluster.Name() && (sent.AllGroups || slices.Contains(sent.Groups, c.Group))
		if c.Guessed || c.Group != "" && !chosen {
			continue
		}
		if !c.cluster.Connected() {
			mqtt.Unreachable(p.acc, "cluster "+c.cluster.Name()+" is not connected")
			return
		}
	}
}

// remoteCaptures returns the stream of another cluster that captures a subject, and the matching filters
// of other clusters' queues, sorted by cluster. storedHere means that a stream of this cluster captures
// the subject.
func (a *Account) remoteCaptures(subj []byte) (stream *remoteCapture, filters []*remoteCapture, storedHere bool) {
	for _, x := range a.expectations(subj) {
		switch c := x.remote; {
		case c == nil:
			storedHere = storedHere || !x.queue
		case c.Queue:
			filters = append(filters, c)
		case stream == nil || c.cluster.Name() < stream.cluster.Name(): // two clusters may conflict
			stream = c
		}
	}
	slices.SortFunc(filters, func(a, b *remoteCapture) int { return cmp.Compare(a.cluster.Name(), b.cluster.Name()) })
	return stream, filters, storedHere
}

// assignGroups maps each queue group that matches a message to the cluster whose queue must answer for
// it. The cluster is "" if a member in this cluster may read the message, or no queue is among the members.
func assignGroups(e *subject.Entry[destination], subj []byte, filters []*remoteCapture) (groups map[string]string) {
	assign := func(name, cluster string) {
		if groups == nil {
			groups = map[string]string{}
		}
		groups[name] = cmp.Or(groups[name], cluster)
	}
	for _, g := range e.Queues {
		if name := QueueName(g.Name); name != "" {
			assign(name, "")
		}
	}
	for _, connected := range [...]bool{true, false} {
		for _, f := range filters {
			if f.Group == "" {
				continue
			}
			peer, _ := f.cluster.ConfirmationPeer()
			if (peer != nil) != connected {
				continue
			}
			if here, there := readers(e.Queues, f.Group, subj); !here && (!there || !allExcluded(e, f.Group, peer, subj)) {
				assign(f.Group, f.cluster.Name())
			}
		}
	}
	return groups
}

// allExcluded reports whether a queue group has members in the cluster of peer, and none may read subj.
func allExcluded(e *subject.Entry[destination], group string, peer Peer, subj []byte) (found bool) {
	for _, d := range findGroup(e, remoteGroup, group).Members {
		if d.(*PeerSubscription).peer == peer {
			if mayRead(d, subj) {
				return false
			}
			found = true
		}
	}
	return found
}

// noteTaken returns the queue groups for which the queue t of a cluster must not store the message,
// because they get it elsewhere. A retry keeps the decision of the first attempt.
func (r *Confirmation) noteTaken(t target, groups map[string]string, cluster string) (taken []string) {
	if i := slices.IndexFunc(r.Only, func(l Lack) bool { return l.Stream == t.stream }); i >= 0 {
		taken = r.Only[i].taken
	} else {
		for name, owner := range groups {
			if owner != cluster {
				taken = append(taken, name)
			}
		}
	}
	if done := r.Done; len(taken) > 0 {
		r.Done = func(lacks []Lack) {
			for i := range lacks {
				if lacks[i].Stream == t.stream {
					lacks[i].taken = taken
				}
			}
			done(lacks)
		}
	}
	return taken
}

// askRemoteQueue sends the current message to the queue that has the filter f.
func (p *Publisher) askRemoteQueue(r *Confirmation, f *remoteCapture, groups map[string]string) {
	t := remoteQueue(p.acc.name, f.Stream, f.cluster.Name())
	taken := r.noteTaken(t, groups, f.cluster.Name())
	c := p.joinRemote(r, t, f, taken)
	for name, cluster := range groups {
		if c != nil && cluster == f.cluster.Name() {
			c.groups = append(c.groups, name)
		}
	}
}

// askRemoteStream sends m to a stream of another cluster.
func (p *Publisher) askRemoteStream(r *Confirmation, s *remoteCapture, m *message) {
	c := p.joinRemote(r, target{accounts.StreamID{Account: p.acc.name, Name: s.Stream}, string(m.subj)}, s, nil)
	if c == nil {
		return
	}
	c.groups = append(c.groups, AnyLeader+s.Stream)
	if pauser, ok := c.peer.(Pauser); ok {
		if pause := pauser.Paused(p.acc.name, AnyLeader+s.Subject); pause != nil {
			p.HoldBack(pause, len(m.hdr)+len(m.data))
		}
	}
}

// joinRemote joins r for a stream of another cluster. It returns the copy for that cluster, or nil if
// the stream is not to get the message.
func (p *Publisher) joinRemote(r *Confirmation, t target, s *remoteCapture, taken []string) *peerCopy {
	peer, reason := s.cluster.ConfirmationPeer()
	if peer == nil {
		r.expect(t, reason)
		return nil
	}
	part, store := r.joinAs(t, p.subj)
	if !store {
		return nil
	}
	origin, number := peer.Track(part)
	c := p.copyFor(peer)
	c.parts = append(c.parts, remotePart{Stream: s.Stream, Queue: s.Queue, Origin: origin, Number: number, Taken: taken, Copy: part.copy})
	return c
}

// passToQueue sends a message from another cluster on to the leader of this cluster's queue, if the
// queue must answer for it.
func (p *Publisher) passToQueue(r *Confirmation, subj []byte) {
	if r.queue == "" || p.acc.queue.Load() != nil {
		return
	}
	if p.acc.srv.locateQueue.Load() != nil {
		p.askQueueLeader(r)
		return
	}
	// This node serves no MQTT, and knows the leader only by its subscriptions.
	e := p.cache.Lookup(subj)
	members := slices.Clone(e.Plain)
	for _, g := range e.Queues {
		members = append(members, g.Members...)
	}
	for _, d := range members {
		if s, ok := d.(*PeerSubscription); ok && s.key == "" && s.term == setMemberTerm && s.live() {
			if peer, answers := s.peer.(ConfirmationPeer); answers {
				p.joinFor(peer, r, target{stream: accounts.StreamID{Account: p.acc.name, Name: r.queue}})
				return
			}
		}
	}
}
