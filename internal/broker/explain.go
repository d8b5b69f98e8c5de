package broker

import (
	"strings"

	"petiole/internal/secret"
)

// This file explains where a message would go. It routes a trace-only message through the real
// code, and records each destination instead of delivering to it. Nothing leaves this node.

// Explanation is the result of a dry run. Where routing chooses at random, among the members of a
// queue group or the destinations of a mapping, it shows one choice.
type Explanation struct {
	Verdict   Verdict
	MappedTo  string // the subject after a mapping; empty if none applies
	Exported  bool   // an exported stream would take the message; known only while there is an uplink
	Receivers []Receiver
}

// ReceiverKind says what a [Receiver] is.
type ReceiverKind string

// The kinds of receivers. The comments say what [Receiver.Name] holds.
const (
	KindClient  ReceiverKind = "client"  // the name from CONNECT, else the user
	KindStream  ReceiverKind = "stream"  // the stream
	KindHandler ReceiverKind = "handler" // nothing; this is a service of the server itself
	KindImport  ReceiverKind = "import"  // the other account, whose receivers follow
	KindNode    ReceiverKind = "node"    // the other node of this cluster
	KindCluster ReceiverKind = "cluster" // the node of another cluster that this one is connected to
	KindLeaf    ReceiverKind = "leaf"    // LeafOptions.Name
)

// Receiver is a destination whose subscription matches the message.
type Receiver struct {
	Kind    ReceiverKind
	Name    string
	Account string // the account of the subscription
	Subject string // the subject of the subscription
	Queue   string // its queue group, if any
	Leader  string // the key of a leader subscription, such as the name of a stream on another node
	Refused string // why it would not get the message; empty if it would
}

// Explain returns where a message on subj would go if a client with all permissions published it on
// this node.
func (a *Account) Explain(subj string) Explanation {
	return (&Leaf{acc: a, o: LeafOptions{Client: ClientInfo{Account: a.name}}}).Explain(subj)
}

// Explain returns where a message on subj would go if the leaf published it for all queue groups.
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

// explain records d in a dry run, and reports whether it would take the message. With say it also
// records a refusal.
func (p *Publisher) explain(d destination, say bool) bool {
	x := p.src.trace.dryRun
	r := Receiver{Kind: KindHandler, Account: p.acc.name, Subject: string(p.to)}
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
		if at, r.Kind, r.Name, r.Refused = &d.place, KindClient, info.Name, p.refusedBy(d); r.Name == "" {
			r.Name = secret.Mask(info.User)
		}
	case *LeafSubscription:
		at, r.Kind, r.Name, r.Refused = &d.place, KindLeaf, d.leaf.o.Name, d.refusal(p)
	case *PeerSubscription:
		if at, r.Kind = &d.place, KindNode; d.gateway != nil {
			r.Kind = KindCluster
		}
		if r.Name, _ = readsNotes(d.peer); !d.live() {
			r.Refused = "it is not connected"
		}
	case *Subscription:
		if at = &d.place; d.forStream {
			r.Kind = KindStream
			r.Name, r.Refused = p.explainStream(d)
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

// explainStream asks a stream what it would do with the message.
func (p *Publisher) explainStream(s *Subscription) (name, refused string) {
	t := p.src.trace
	n := len(t.doc.Events)
	if !s.deliver(p) {
		refused = "the stream does not take the message"
	}
	for _, e := range t.doc.Events[n:] {
		if e, ok := e.(*traceStream); ok {
			name, refused = e.Stream, e.Error
		}
	}
	if r := p.first().leaves; r != nil && r.exported {
		t.dryRun.Exported = true
	}
	return name, refused
}
