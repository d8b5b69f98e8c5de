package broker

import (
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
)

// This file carries confirmations over the link, for writes to imports. The edge joins the confirmation on behalf of
// the hub's stream. The hub routes the message with a confirmation of its own, and returns the outcome.

// HandleWrites registers a handler that passes clients' messages on to a stream beyond a link. It gets
// requests, as with [Requests], the further attempts of their confirmations, and the account's wills.
func (a *Account) HandleWrites(subj string, h Handler) (*Subscription, error) {
	requests := Requests(h)
	s := &Subscription{acc: a, subject: subj, local: nodeLocal(subj), forWrites: true, handler: func(m *Msg) {
		if p := m.pub.parent; p.src.will && p.outer == nil || p.src.confirmation != nil && len(p.src.confirmation.Only) > 0 {
			h(m)
		} else {
			requests(m)
		}
	}}
	return s.open()
}

// FromLeafNode reports whether m has come over a leaf-node connection.
func (m *Msg) FromLeafNode() bool {
	r := m.pub.parent.first().leaves
	return r != nil && r.from != nil && r.from.traits.receiver == KindLeafNode
}

// GoesToHub reports whether a leaf-node connection takes m to this edge's own hub.
func (m *Msg) GoesToHub() bool {
	p := m.pub.parent
	return p.acc.leafnodes.Load() > 0 && slices.ContainsFunc(m.pub.cache.Lookup(p.to).Plain, func(d destination) bool {
		s, ok := d.(*LeafSubscription)
		return ok && s.leaf.isSecondWayToHub() && s.refusal(p) == ""
	})
}

// SenderDenied reports whether the permissions of m's client have a deny entry for publishing to subj.
// Clients write to an imported bucket under a prefix, which must not evade the entries for its keys.
func (m *Msg) SenderDenied(subj []byte) bool {
	c := m.pub.parent.first().client
	if c == nil {
		return false
	}
	p := c.perms.Load()
	return p != nil && p.deniesKey(subj)
}

// deniesKey reports whether a deny entry covers a key that a write to subj can change. A rollup on a subject
// with wildcards removes all matching keys.
func (p *perms) deniesKey(subj []byte) bool {
	if subject.HasWildcard(text(subj)) {
		return guard.Overlaps(p.pub.Deny, string(subj), "")
	}
	return guard.Matches(p.pub.Deny, subj, "")
}

// hubAPI begins the subjects on which clients write to imported buckets.
const hubAPI = "$JS.hub.API."

// mayWriteKey reports whether subj, whose receivers are e, writes a key of an imported bucket, and the client may
// publish to that key's own subject.
func (c *client) mayWriteKey(e *subject.Entry[destination], subj []byte) bool {
	p := c.perms.Load()
	return writesImportedKey(e) && p != nil && p.mayPublish(subj[len(hubAPI):]) && !guard.Matches(p.pub.Deny, subj, "")
}

func writesImportedKey(e *subject.Entry[destination]) bool {
	return slices.ContainsFunc(e.Plain, func(d destination) bool {
		s, ok := d.(*Subscription)
		return ok && strings.HasPrefix(s.subject, hubAPI+"$KV.")
	})
}

// evadesKeyDeny reports whether subj writes a denied key of an imported bucket under another domain name, which may
// be the hub's. The import's own handler does not see such a write.
func (c *client) evadesKeyDeny(subj []byte) bool {
	if !guard.HasPrefix(subj, "$JS.") || guard.HasPrefix(subj, hubAPI) {
		return false
	}
	p := c.perms.Load()
	if p == nil || !subject.Matches("$JS.*.API.$KV.>", subj) {
		return false
	}
	key := subj[len("$JS..API.")+len(subject.Token(subj, 1)):]
	viaHub := append([]byte(hubAPI), key...)
	return (p.deniesKey(key) || p.deniesKey(viaHub)) && writesImportedKey(c.pub.cache.Lookup(viaHub))
}

// HasConfirmation reports whether the publisher waits for a [Confirmation].
func (m *Msg) HasConfirmation() bool { return m.confirmation() != nil }

// Remote declares that the part's stream is beyond a link, and that the caller settles the part within a
// time limit of its own. It returns what the other end needs for [LeafBatch.Write].
func (p *Part) Remote() Write {
	r := p.r
	r.mu.Lock()
	defer r.mu.Unlock()
	p.remote = true
	r.patient.Add(1)
	w := Write{Producer: p.Producer(), Again: r.StreamsOnly || r.wasSent(p.target)}
	if w.Producer.Name == "" {
		w.Producer = r.Sender
	}
	return w
}

// MarkSent records that the subscribers beyond the link may have the message, so later attempts skip them.
// Call it before Fail.
func (p *Part) MarkSent() { p.sent = true }

func (r *Confirmation) wasSent(t target) bool {
	return slices.ContainsFunc(r.Only, func(l Lack) bool { return l.sent && t.same(target{l.Stream, l.subject}) })
}

// Patient reports whether the confirmation waits for a stream beyond a link. The publisher's timeout does not
// apply meanwhile, because a line may be slow.
func (r *Confirmation) Patient() bool { return r.patient.Load() > 0 }

// expectAtHub is [Confirmation.expect] for [Account.ExpectAtHub].
func (r *Confirmation) expectAtHub(t target, reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.absent(t) {
		r.lacks = append(r.lacks, Lack{Stream: t.stream, Cause: Unavailable, Reason: reason, subject: t.subject, assumed: true})
	}
}

// expectRemote keeps the lack of a stream beyond a link if no handler has joined for it this time. The
// handlers are gone while a link restarts.
func (r *Confirmation) expectRemote() {
	for _, l := range r.Only {
		if l.Cause != Unavailable || l.assumed {
			continue
		}
		r.mu.Lock()
		if r.absent(target{l.Stream, l.subject}) {
			r.lacks = append(r.lacks, l)
		}
		r.mu.Unlock()
	}
}

// Write describes a leaf's message whose publisher waits for the stream that has its subject.
type Write struct {
	Producer Producer // optional
	Again    bool     // subscribers may have had the message, so only streams and sessions get it
}

// Write is [LeafBatch.Publish] for a message that a stream must store. done is called like [Confirmation.Done],
// unless the verdict refuses the message. Its argument is nil if the stream has the message, and the
// sessions and retained messages that want it have it too.
func (b *LeafBatch) Write(m *LeafMsg, w Write, done func(*Lack)) Verdict {
	r := &Confirmation{Producer: w.Producer, StreamsOnly: w.Again}
	r.Done = func(lacks []Lack) {
		if i := slices.IndexFunc(lacks, func(l Lack) bool { return l.subject != "" }); i >= 0 {
			done(&lacks[i])
		} else if len(lacks) > 0 {
			done(&lacks[0])
		} else if slices.ContainsFunc(r.parts, func(p *Part) bool { return p.subject != "" && p.stream.Name != "" }) {
			done(nil)
		} else {
			done(&Lack{Cause: RetryLater, Reason: "no stream has the subject"})
		}
	}
	with := *m
	with.route = func(p *Publisher, msg *message) bool {
		msg.src.confirmation = r
		p.publishWithConfirmation(msg)
		return true
	}
	return b.Publish(&with)
}
