package broker

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/wire"
)

// This file implements nats-server's message tracing. A client names a subject in the header
// Nats-Trace-Dest. There it gets a JSON document that lists who received the message, who did not,
// and why. With Nats-Trace-Only the message is not delivered.
//
// Traced messages have their own routing functions, so that other messages pay nothing for tracing.

// Headers of message tracing.
const (
	headerTraceDest   = "Nats-Trace-Dest"
	headerTraceOnly   = "Nats-Trace-Only"
	headerTraceOrigin = "Nats-Trace-Origin-Account" // set by nats-server before 2.11
	traceDisabled     = "trace disabled"            // replaces the value of Nats-Trace-Dest to turn tracing off; the space makes it an invalid subject
)

var traceDest = []byte(headerTraceDest)

// wantsTrace reports whether the header block may ask for a trace. It runs for every message with
// headers. So it first looks for a capital T after "NATS/1.0", which is fast and rules out most
// messages.
func wantsTrace(hdr []byte) bool {
	const begin = len("NATS/1.0")
	return len(hdr) > begin && bytes.IndexByte(hdr[begin:], 'T') >= 0 && bytes.Contains(hdr, traceDest)
}

// wantsTrace reports whether a message of the client may need a trace, by Nats-Trace-Dest or by a
// traceparent header.
func (c *client) wantsTrace(hdr []byte) bool {
	return wantsTrace(hdr) || c.tracesExternal && hasSampledTraceparent(hdr)
}

// hasSampledTraceparent reports whether hdr has a W3C traceparent header with the sampled flag.
func hasSampledTraceparent(hdr []byte) bool {
	for k, v := range wire.Headers(hdr) {
		if bytes.EqualFold(k, []byte("traceparent")) && sampled(strings.Split(string(v), "-")) {
			return true
		}
	}
	return false
}

// sampled reports whether a W3C traceparent value, split into parts, has four parts with the
// sampled flag set in the last.
func sampled(parts []string) bool {
	if len(parts) != 4 {
		return false
	}
	flags, err := strconv.ParseUint(parts[3], 16, 8)
	return err == nil && flags&1 == 1
}

// The reasons why a subscriber does not get a message. Tools for nats-server know these texts.
const (
	refusedNoEcho    = "Not delivered because of no echo"
	refusedDenied    = "Not delivered because subscription denies this subject"
	refusedEnded     = "Not delivered because subscription is closed"
	refusedGone      = "Not delivered because client is closed"
	refusedExhausted = "Not delivered because auto-unsubscribe exceeded"
	refusedSlow      = "Not delivered because fast producer not stalled and consumer is slow"
)

// Trace collects the events of one traced message.
type Trace struct {
	// Only is set for a dry run: the message must have no effect.
	Only bool

	dest      string
	account   string // the publishing client's account
	hdr       []byte // the header of the trace document
	doc       traceDoc
	dryRun    *Explanation // collects the receivers; nil unless the trace belongs to a dry run
	hopPrefix string       // prefix of the IDs in the header Nats-Trace-Hop, which this server assigns to the servers that it forwards to
}

type traceDoc struct {
	Server  ServerInfo   `json:"server"`
	Request traceRequest `json:"request"`
	Hops    int          `json:"hops,omitempty"` // number of servers that the message was forwarded to; each sends its own trace
	Events  []any        `json:"events"`
}

type traceRequest struct {
	Header map[string][]string `json:"header,omitempty"`
	Size   int                 `json:"msgsize,omitempty"`
}

// traceEvent holds the fields that all events of a trace have.
type traceEvent struct {
	Type string    `json:"type"`
	Time time.Time `json:"ts"`
}

// traceArrival is the first event: the server received the message.
type traceArrival struct {
	traceEvent
	Kind    int    `json:"kind"` // the kind of connection that the message came from; 0 is a client
	CID     uint64 `json:"cid"`
	Name    string `json:"name,omitempty"`
	Account string `json:"acc"`
	Subject string `json:"subj"`
	Error   string `json:"error,omitempty"`
}

// traceMapping records that a mapping changed the subject.
type traceMapping struct {
	traceEvent
	To string `json:"to"`
}

// traceDelivery records the result for one matching subscription.
type traceDelivery struct {
	traceEvent
	Kind    int    `json:"kind"`
	CID     uint64 `json:"cid"`
	Name    string `json:"name,omitempty"`
	Hop     string `json:"hop,omitempty"`
	Account string `json:"acc,omitempty"` // set if it differs from the publisher's account
	Subject string `json:"sub,omitempty"`
	Queue   string `json:"queue,omitempty"`
	Error   string `json:"error,omitempty"`
}

// traceService records that the message crossed a service import.
type traceService struct {
	traceEvent
	Account string `json:"acc"`
	From    string `json:"from"`
	To      string `json:"to"`
}

// traceImport records that the message reached a subscriber through a stream import.
type traceImport struct {
	traceEvent
	Account string `json:"acc"`
	To      string `json:"to"`
}

// traceStream records what a stream did with the message.
type traceStream struct {
	traceEvent
	Stream     string `json:"stream"`
	Subject    string `json:"subject,omitempty"`
	NoInterest bool   `json:"nointerest,omitempty"`
	Error      string `json:"error,omitempty"`
}

func event(kind string) traceEvent { return traceEvent{kind, time.Now().UTC()} }

func (t *Trace) add(e any) { t.doc.Events = append(t.doc.Events, e) }

// refuse records why the server did not accept the message.
func (t *Trace) refuse(why string) { t.doc.Events[0].(*traceArrival).Error = why }

// Stream records that a stream stored the message under subj. unwanted means that no consumer had
// interest, so it was not kept. refused is the error if the stream rejected it.
func (t *Trace) Stream(name, subj string, unwanted bool, refused string) {
	t.add(&traceStream{event("js"), name, subj, unwanted, refused})
}

// Trace returns the trace of the message, or nil if it is not traced. The trace is valid only
// during the handler call.
func (m *Msg) Trace() *Trace { return m.trace }

// tracedTooLarge sends the trace of a message that exceeds the payload limit. It uses the part of
// the header that has arrived.
func (c *client) tracedTooLarge(ev *wire.Event) {
	if !c.wantsTrace(ev.Header) {
		return
	}
	var v verdict
	v.trace, v.outcome = c.newTrace(ev, ev.Max)
	switch {
	case v.denied():
		c.violation(v.violation(ev))
	case v.outcome == droppedTraceOnly:
		c.ok()
	case v.trace != nil:
		v.trace.refuse("maximum payload exceeded")
		c.srv.sendTrace(v.trace)
	}
}

// newTrace starts the trace that the headers of ev ask for, if any. The returned outcome says that
// the message may be published, unless those headers require it to be denied or dropped.
func (c *client) newTrace(ev *wire.Event, size int) (*Trace, outcome) {
	hdr := headerMap(ev.Header)
	first := func(key string) string {
		if v := hdr[key]; len(v) > 0 {
			return v[0]
		}
		return ""
	}
	// A message with a sampled traceparent header and no Nats-Trace-Dest may be traced to the
	// account's TraceDest. The client needs no permission to publish there.
	own := c.acc.set.Load()
	t := &Trace{dest: first(headerTraceDest), account: c.acc.name}
	elsewhere := t.dest == "" && hasSampledTraceparent(ev.Header) && rand.IntN(100) < cmp.Or(own.TraceSampling, 100)
	if elsewhere {
		t.dest = own.TraceDest
	}
	if t.dest == "" || t.dest == traceDisabled {
		return nil, accepted
	}
	switch strings.ToLower(first(headerTraceOnly)) {
	case "1", "true", "on":
		t.Only = !elsewhere
	}
	info, untraced := c.info.Load(), accepted
	if t.Only {
		untraced = droppedTraceOnly
	}
	switch {
	case hdr[headerTraceOrigin] != nil:
		ev.Header = WithoutTrace(ev.Header)
		c.log.Warn("message not traced: its header "+headerTraceOrigin+" belongs to an older tracing protocol", "cid", info.ID)
		return nil, untraced
	case !subject.ValidLiteral(t.dest):
		c.log.Warn("message not traced: "+headerTraceDest+" has to be a subject without wildcards", "cid", info.ID, "dest", t.dest)
		return nil, untraced
	case !elsewhere && (guard.Classify(t.dest).ServersOnly() || !c.perms.Load().mayPublish([]byte(t.dest))):
		return t, deniedTraceDest
	}
	if accept := strings.ToLower(first("Accept-Encoding")); accept != "" {
		encoding := "identity"
		if strings.Contains(accept, "gzip") {
			encoding = "gzip"
		}
		t.hdr = wire.AppendHeader(nil, "Content-Encoding", encoding)
	}
	t.doc.Request = traceRequest{hdr, size}
	t.add(&traceArrival{traceEvent: event("in"), CID: info.ID, Name: info.Name, Account: c.acc.name, Subject: string(ev.Subject)})
	return t, accepted
}

// headerMap returns the headers in a raw header block, leaving out those without a value.
func headerMap(block []byte) map[string][]string {
	hdr := make(map[string][]string)
	for k, v := range wire.Headers(block) {
		if len(v) > 0 {
			hdr[string(k)] = append(hdr[string(k)], string(v))
		}
	}
	return hdr
}

// WithoutTrace returns a copy of the header block with tracing turned off, so that a later delivery
// is not traced again.
func WithoutTrace(hdr []byte) []byte {
	return wire.ReplaceHeader(nil, hdr, headerTraceDest, traceDisabled)
}

// sendTrace publishes the trace document.
func (s *Server) sendTrace(t *Trace) {
	t.doc.Server = s.Describe()
	doc, err := json.Marshal(&t.doc)
	if err != nil {
		s.log.Error("message trace not sent", "dest", t.dest, "err", err)
		return
	}
	if bytes.Contains(t.hdr, []byte("gzip")) {
		var b bytes.Buffer
		w := gzip.NewWriter(&b)
		_, _ = w.Write(doc) // writing to memory cannot fail
		_ = w.Close()
		doc = b.Bytes()
	}
	s.account(t.account).Publish(t.dest, "", t.hdr, doc)
}

// routeTraced is like route, and also records each receiver in the message's trace.
func (p *Publisher) routeTraced(e *subject.Entry[destination], m *message) (delivered bool) {
	if e.Note&noteReply != 0 {
		return p.routeReply(*m)
	}
	p.begin(m)
	p.several = len(e.Plain)+len(e.Queues) > 1
	for _, d := range e.Plain {
		if p.deliverTraced(d, true) {
			delivered = true
		}
	}
	for i := range e.Queues {
		if p.deliverGroup(e, m.to, &e.Queues[i]) {
			delivered = true
		}
	}
	p.end()
	if p.own > p.acc.srv.stallFrom {
		p.client.catchUp()
	}
	return delivered
}

// deliverOneTraced is deliverOne for a traced message. The trace omits slow members that were
// skipped in favour of another.
func (p *Publisher) deliverOneTraced(members []destination) bool {
	return p.offerAll(len(members), func(i int) bool { return p.deliverTraced(members[i], !p.skipSlow) })
}

// deliverTraced delivers the message to d, unless it is trace-only, and records the receiving
// client in the trace. If d refuses the message, that is recorded only if the parameter say is
// true.
func (p *Publisher) deliverTraced(d destination, say bool) bool {
	t := p.src.trace
	if t.dryRun != nil {
		return p.explain(d, say)
	}
	if _, leaves := d.(*importRoute); leaves {
		return d.deliver(p) // importRoute.deliver decides whether the trace continues in the other account
	}
	if p.src.via == viaStreamImport && say {
		t.add(&traceImport{event("se"), p.acc.name, string(p.to)})
	}
	if p.src.hideInTrace {
		return t.Only || d.deliver(p)
	}
	if s, ok := d.(*PeerSubscription); ok { // a peer that reads no notes would deliver a trace-only message, so skip it
		_, reads := readsNotes(s.peer)
		return (reads || !t.Only) && d.deliver(p)
	}
	if s, ok := d.(*LeafSubscription); ok {
		return p.deliverTracedToLeaf(s, say)
	}
	s, ok := d.(*clientSub)
	if !ok {
		h, ok := d.(*Subscription)
		return (!t.Only || ok && h.forStream) && d.deliver(p)
	}
	refused := ""
	if t.Only || !s.deliver(p) {
		refused = p.refusedBy(s)
		if refused == "" && !t.Only {
			refused = refusedGone
		}
	}
	if refused == "" || say {
		info, account := s.c.info.Load(), ""
		if p.acc.name != t.account {
			account = p.acc.name
		}
		t.add(&traceDelivery{event("eg"), 0, info.ID, info.Name, "", account, s.subject, s.queue, refused})
	}
	return refused == ""
}

// deliverTracedToLeaf is deliverTraced for a leaf. The trace does not continue on the leaf's
// server.
func (p *Publisher) deliverTracedToLeaf(s *LeafSubscription, say bool) bool {
	t, refused := p.src.trace, s.refusal(p)
	if refused == "" && !t.Only && !s.deliver(p) {
		return false
	}
	if refused == "" || say {
		out := &traceDelivery{traceEvent: event("eg"), Kind: kindLeaf, Name: s.leaf.o.Name, Error: refused}
		if p.acc.name != t.account {
			out.Account = p.acc.name
		}
		t.add(out)
	}
	return refused == ""
}

// refusedBy returns the reason why a client's subscription would refuse the message, or "".
func (p *Publisher) refusedBy(s *clientSub) string {
	c := s.c
	if c == p.client && !c.echo {
		return refusedNoEcho
	}
	if s.filter.Load() && c.perms.Load().withholds(p, s.group()) {
		return refusedDenied
	}
	set := c.srv.set.Load()
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	switch {
	case s.max > 0 && s.delivered >= s.max:
		return refusedExhausted
	case s.closed.Load():
		return refusedEnded
	case c.out.closed:
		return refusedGone
	case set.NoStall && c.out.pending > set.MaxPending/4*3:
		return refusedSlow
	}
	return ""
}
