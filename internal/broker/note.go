package broker

import (
	"encoding/json"
	"strconv"
)

// A few messages carry a note from server to server: traced messages, and responses whose latency
// is measured. Only servers write notes, so they can be trusted, unlike headers.

// NotePeer is a peer that reports its name and whether it supports notes.
type NotePeer interface {
	// Server returns the peer's server name, and whether its version reads [Forwarded.Note].
	Server() (name string, readsNotes bool)
}

func readsNotes(peer Peer) (name string, ok bool) {
	if p, named := peer.(NotePeer); named {
		return p.Server()
	}
	return "", false
}

type note struct {
	Trace     *traceNote `json:"trace,omitempty"`
	Responder *requester `json:"responder,omitempty"`
}

// traceNote lets the next server continue a trace. Each server publishes a document of its own, and
// tools join them by their hops.
type traceNote struct {
	Dest    string `json:"dest"`
	Account string `json:"account"`
	Header  []byte `json:"header,omitempty"` // the header of the trace document
	Only    bool   `json:"only,omitempty"`
	Hop     string `json:"hop"`
	From    string `json:"from"` // the sending server
	Kind    int    `json:"kind"` // kindRoute or kindGateway
	// Events and Hops are what this server has recorded so far; see [Forwarded.Partial].
	Events []json.RawMessage `json:"events,omitempty"`
	Hops   int               `json:"hops,omitempty"`
}

const (
	headerTraceHop = "Nats-Trace-Hop"
	// The kinds of connections in trace documents.
	kindRoute   = 1
	kindGateway = 2
	kindLeaf    = 4
)

// wantsNote reports whether the current message may need a note.
func (p *Publisher) wantsNote() bool { return p.src.trace != nil || isMeasured(p.to) }

// noteFor returns the note for a peer's copy of the current message, or nil. It also records the
// copy in the trace.
func (p *Publisher) noteFor(peer Peer) []byte {
	var n note
	name, reads := readsNotes(peer)
	if t := p.src.trace; t != nil && !p.src.hideInTrace {
		out := &traceDelivery{traceEvent: event("eg"), Kind: kindRoute, Name: name}
		if _, ok := peer.(Gateway); ok {
			out.Kind = kindGateway
		}
		if p.acc.name != t.account {
			out.Account = p.acc.name
		}
		if t.add(out); reads {
			t.doc.Hops++
			out.Hop = t.hopPrefix + strconv.Itoa(t.doc.Hops)
			n.Trace = &traceNote{Dest: t.dest, Account: t.account, Header: t.hdr, Only: t.Only, Hop: out.Hop, From: p.acc.srv.Name(), Kind: out.Kind}
		}
	}
	if by := p.sender(); by != nil && isMeasured(p.to) {
		n.Responder = p.acc.srv.describeResponder(by)
	}
	if !reads || n == (note{}) {
		return nil
	}
	doc, _ := json.Marshal(n) // plain fields cannot fail
	return doc
}

// openNote adds to src what the note of the relayed message m says. The caller calls done after
// delivering m.
func (p *Publisher) openNote(src *source, m *Forwarded) (done func()) {
	var n note
	_ = json.Unmarshal(m.Note, &n) // a server wrote it
	if n.Responder != nil {
		src.sender = &ClientInfo{Account: p.acc.name, responder: n.Responder}
	}
	in := n.Trace
	if in == nil {
		return func() {}
	}
	t := &Trace{Only: in.Only, dest: in.Dest, account: in.Account, hdr: in.Header, hopPrefix: in.Hop + "."}
	t.doc.Request, t.doc.Hops = traceRequest{headerMap(m.Header), len(m.Header) + len(m.Data)}, in.Hops
	t.doc.Request.Header[headerTraceHop] = []string{in.Hop}
	for _, e := range in.Events {
		t.add(e)
	}
	if len(in.Events) == 0 {
		t.add(&traceArrival{traceEvent: event("in"), Kind: in.Kind, Name: in.From, Account: p.acc.name, Subject: string(m.Subject)})
	}
	src.trace = t
	return func() {
		if !m.Partial {
			p.acc.srv.sendTrace(t)
			return
		}
		in.Events, in.Hops = nil, t.doc.Hops
		for _, e := range t.doc.Events {
			doc, _ := json.Marshal(e) // plain fields cannot fail
			in.Events = append(in.Events, doc)
		}
		m.Note, _ = json.Marshal(n)
	}
}
