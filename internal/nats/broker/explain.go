package broker

import (
	"cmp"
	"strings"

	"petiole/internal/nats/access/secret"
)

// This file implements a dry run that shows where a message would go. It passes a message through
// the real routing code, but records each destination instead of delivering to it. Nothing leaves
// this node.

// Explanation is the result of a dry run. Where routing chooses at random, among the members of a
// queue group or the destinations of a mapping, it shows one choice.
type Explanation struct {
	Verdict   Verdict
	MappedTo  string // the subject after a mapping; empty if none applies
	Exported  bool   // a stream that is exported to the hub would store the message; known only while linked to a hub
	Receivers []Receiver
}

// ReceiverKind says what a [Receiver] is.
type ReceiverKind string

// The kinds of receivers. The comments say what [Receiver.Name] holds.
const (
	KindClient   ReceiverKind = "client"    // Name is the name from CONNECT, or else the user
	KindStream   ReceiverKind = "stream"    // Name is the stream's name
	KindHandler  ReceiverKind = "handler"   // a service of the server itself; Name is empty
	KindImport   ReceiverKind = "import"    // Name is the account that the message enters; that account's receivers follow in the list
	KindNode     ReceiverKind = "node"      // Name is the other node of this cluster
	KindCluster  ReceiverKind = "cluster"   // Name is the connected node of the other cluster
	KindLeaf     ReceiverKind = "leaf"      // Name is LeafOptions.Name
	KindLeafNode ReceiverKind = "leaf node" // like KindLeaf, for a nats-server
)

// Receiver is a destination whose subscription matches the message.
type Receiver struct {
	Kind    ReceiverKind
	Name    string
	Account string // the account of the subscription
	Subject string // the subject of the subscription
	As      string // the message's subject at the receiver; for a stream on this node, after its transform
	Queue   string // the queue group of the subscription, if any
	Leader  string // for a subscription made with Account.SubscribeLeader, its key, such as the name of a stream on another node
	Refused string // why this receiver would not get the message; empty if it would
	// Condition says what else must hold, which this server cannot know. The broker leaves it empty.
	Condition string
}

// Explain returns where a message on subj would go if a client with all permissions published it on
// this node.
func (a *Account) Explain(subj string) Explanation {
	return (&Leaf{acc: a, traits: &downlinkTraits, o: LeafOptions{Kind: downlink{}, Client: ClientInfo{Account: a.name}}}).Explain(subj)
}

// Explain returns where a message on subj would go if the leaf published it with
// [LeafMsg.AllGroups] set.
func (l *Leaf) Explain(subj string) Explanation {
	var x Explanation
	t := &Trace{Only: true, account: l.acc.name, dryRun: &x}
	x.Verdict = newPublisher(l.acc, nil).publishForLeaf(l, &LeafMsg{Subject: []byte(subj), Request: true, AllGroups: true}, t)
	if len(t.doc.Events) > 0 {
		if m, ok := t.doc.Events[0].(*traceMapping); ok {
			x.MappedTo = m.To
		}
	}
	return x
}

// explain adds d to the receivers that a dry run lists, and reports whether d would take the
// message. If d would refuse the message, it is listed only if the parameter say is true.
func (p *Publisher) explain(d destination, say bool) bool {
	x := p.src.trace.dryRun
	r := Receiver{Kind: KindHandler, Account: p.acc.name, Subject: string(p.to), As: string(p.to)}
	at := &place{subject: r.Subject}
	switch d := d.(type) {
	case *importRoute:
		i := len(x.Receivers)
		x.Receivers = append(x.Receivers, Receiver{Kind: KindImport, Name: d.into.name, Account: r.Account, Subject: d.subject})
		taken := d.deliver(p)
		if !taken {
			x.Receivers[i].Refused = "no receiver in that account takes the message"
		}
		return taken
	case *clientSub:
		info := d.c.info.Load()
		at, r.Kind, r.Name, r.Refused = &d.place, KindClient, info.Name, p.refusedBy(d)
		if r.Name == "" {
			r.Name = secret.Mask(info.User)
		}
	case *LeafSubscription:
		if p.skipSlow && d.backlog(p.to) != nil { // its group prefers another member
			return false
		}
		at, r.Kind, r.Name, r.Refused = &d.place, d.leaf.traits.receiver, d.leaf.o.Name, d.refusal(p)
	case *PeerSubscription:
		at, r.Kind = &d.place, KindNode
		if d.gateway != nil {
			r.Kind = KindCluster
		}
		r.Name, _ = readsNotes(d.peer)
		if !d.live() {
			r.Refused = "it is not connected"
		}
	case *Subscription:
		at = &d.place
		if d.forStream {
			r.Kind = KindStream
			p.explainStream(d, &r)
		}
	}
	r.Subject, r.Queue = at.subject, QueueName(at.queue)
	if group := strings.TrimPrefix(at.queue, remoteGroup); IsLeaderGroup(group) {
		r.Leader = LeaderKey(group)
	}
	if r.Refused == "" || say {
		x.Receivers = append(x.Receivers, r)
	}
	return r.Refused == ""
}

// explainStream asks a stream what it would do with the message, and records that in r.
func (p *Publisher) explainStream(s *Subscription, r *Receiver) {
	t := p.src.trace
	n := len(t.doc.Events)
	if !s.deliver(p) {
		r.Refused = "the stream does not take the message"
	}
	for _, e := range t.doc.Events[n:] {
		if e, ok := e.(*traceStream); ok {
			r.Name, r.As, r.Refused = e.Stream, cmp.Or(e.Subject, r.As), e.Error
		}
	}
	if leaves := p.first().leaves; leaves != nil && leaves.exported {
		t.dryRun.Exported = true
	}
}
