package broker

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"slices"
	"strconv"
)

// A note is extra data that one server attaches to a message for the next server. Only traced
// or stored messages, those with a confirmation, and responses whose latency is measured have one. Clients cannot
// write notes, so notes can be trusted, unlike headers.

// NotePeer is a peer that reads [Forwarded.Note].
type NotePeer interface {
	// Server returns the peer's server name.
	Server() string
}

func readsNotes(peer Peer) (name string, ok bool) {
	if p, named := peer.(NotePeer); named {
		return p.Server(), true
	}
	return "", false
}

type note struct {
	Trace        *traceNote        `json:"trace,omitempty"`
	Responder    *requester        `json:"responder,omitempty"`
	Confirmation *confirmationNote `json:"receipt,omitempty"`
	Stored       *Stored           `json:"stored,omitempty"`
}

// traceNote holds what the next server needs to continue a message trace. Each server publishes its
// own trace document, and tools combine them by their hop IDs.
type traceNote struct {
	Dest    string `json:"dest"`
	Account string `json:"account"`
	Header  []byte `json:"header,omitempty"` // the header of the trace document
	Only    bool   `json:"only,omitempty"`
	Hop     string `json:"hop"`
	From    string `json:"from"` // the sending server
	Kind    int    `json:"kind"` // kindRoute or kindGateway
	// Events and Hops hold the trace that this server has recorded so far. They are used when it
	// relays the same message in several calls of Relay; see [Forwarded.Partial].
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

// wantsNote reports whether the current message may need a [Forwarded.Note].
func (p *Publisher) wantsNote() bool {
	return p.src.trace != nil || p.src.confirmation != nil || p.storedFrom() != nil || isMeasured(p.to)
}

// noteFor returns the [Forwarded.Note] to send to the peer with the current message, or nil. If the
// message is traced, it also records the forwarding in the trace.
func (p *Publisher) noteFor(peer Peer, parts []remotePart) []byte {
	n := note{Stored: p.storedFrom()}
	if r := p.src.confirmation; r != nil {
		n.Confirmation = r.noteFor(parts)
	}
	name, reads := readsNotes(peer)
	if t := p.src.trace; t != nil && !p.src.hideInTrace {
		out := &traceDelivery{traceEvent: event("eg"), Kind: kindRoute, Name: name}
		if _, ok := peer.(Gateway); ok {
			out.Kind = kindGateway
		}
		if p.acc.name != t.account {
			out.Account = p.acc.name
		}
		t.add(out)
		if reads {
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
	doc, _ := json.Marshal(n) // cannot fail: the struct has only plain fields
	if n.Stored != nil {
		return withPosition(doc, n.Stored.Position)
	}
	return doc
}

// A position is a note's first field. Each stored message has one, so it avoids the cost of package json.
const (
	positionStart, positionEnd = `{"at":"`, `",`
	positionSize               = 3*8 + 1
)

// withPosition adds a position to a note that has other fields.
func withPosition(doc []byte, at Position) []byte {
	var raw [positionSize]byte
	binary.BigEndian.PutUint64(raw[:], at.Stream)
	binary.BigEndian.PutUint64(raw[8:], at.Epoch)
	binary.BigEndian.PutUint64(raw[16:], at.Seq)
	if at.Mixed {
		raw[24] = 1
	}
	var text [2 * positionSize]byte
	return slices.Concat([]byte(positionStart), base64.RawStdEncoding.AppendEncode(text[:0], raw[:]), []byte(positionEnd), doc[1:])
}

// cutPosition undoes withPosition. It returns any other note as it is.
func cutPosition(doc []byte) ([]byte, Position) {
	rest, ok := bytes.CutPrefix(doc, []byte(positionStart))
	if !ok {
		return doc, Position{}
	}
	text, rest, _ := bytes.Cut(rest, []byte(positionEnd))
	raw, err := base64.RawStdEncoding.AppendDecode(make([]byte, 0, positionSize), text)
	if err != nil || len(raw) < positionSize {
		return doc, Position{}
	}
	number := binary.BigEndian.Uint64
	return slices.Concat(doc[:1], rest), Position{number(raw), number(raw[8:]), number(raw[16:]), raw[24] == 1}
}

// openNote decodes the Note of m, a message from another server, and adds its data to src.
// The caller calls done after delivering m.
func (p *Publisher) openNote(src *provenance, m *Forwarded) (done func()) {
	var n note
	fields, at := cutPosition(m.Note)
	_ = json.Unmarshal(fields, &n) // ignore errors: only servers write notes, so it is well-formed
	src.stored = n.Stored
	if n.Stored != nil {
		n.Stored.Position = at
	}
	if n.Responder != nil {
		src.sender = &ClientInfo{Account: p.acc.name, responder: n.Responder}
	}
	if n.Confirmation != nil { // a message with a confirmation is never traced
		src.confirmation, done = n.Confirmation.open(p.acc, m)
		return done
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
			doc, _ := json.Marshal(e) // cannot fail: the struct has only plain fields
			in.Events = append(in.Events, doc)
		}
		m.Note, _ = json.Marshal(n)
	}
}
