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

	"petiole/internal/subject"
	"petiole/internal/wire"
)

// Message tracing, with the documents of nats-server: a client that names a
// subject in the header Nats-Trace-Dest of a message is told there who got it,
// who did not and why. With Nats-Trace-Only nobody gets it.
//
// A traced message takes a path of its own, so that others pay nothing for it.

// Headers of message tracing.
const (
	headerTraceDest   = "Nats-Trace-Dest"
	headerTraceOnly   = "Nats-Trace-Only"
	headerTraceOrigin = "Nats-Trace-Origin-Account" // of servers before 2.11
	traceDisabled     = "trace disabled"            // as destination; no subject may have a blank
)

var traceDest = []byte(headerTraceDest)

// wantsTrace reports whether the header block may ask for a trace. Every message with
// headers is looked at: a capital T behind the "NATS/1.0" that each has is found fastest,
// and most have none.
func wantsTrace(hdr []byte) bool {
	const begin = len("NATS/1.0")
	return len(hdr) > begin && bytes.IndexByte(hdr[begin:], 'T') >= 0 && bytes.Contains(hdr, traceDest)
}

// wantsTrace reports whether the header block of a message of the client may ask for a trace,
// or says that the message is traced elsewhere and its account wants to know.
func (c *client) wantsTrace(hdr []byte) bool { return wantsTrace(hdr) || c.follows && followed(hdr) }

// followed reports whether a message is part of a trace that others record, by the header of
// the W3C.
func followed(hdr []byte) bool {
	for k, v := range wire.Headers(hdr) {
		if bytes.EqualFold(k, []byte("traceparent")) && sampled(strings.Split(string(v), "-")) {
			return true
		}
	}
	return false
}

// sampled reports whether the last of the four parts of a trace's name has the flag for that.
func sampled(parts []string) bool {
	if len(parts) != 4 {
		return false
	}
	flags, err := strconv.ParseUint(parts[3], 16, 8)
	return err == nil && flags&1 == 1
}

// Why somebody who subscribes does not get a message, in the words that tools for
// nats-server know.
const (
	refusedNoEcho    = "Not delivered because of no echo"
	refusedDenied    = "Not delivered because subscription denies this subject"
	refusedEnded     = "Not delivered because subscription is closed"
	refusedGone      = "Not delivered because client is closed"
	refusedExhausted = "Not delivered because auto-unsubscribe exceeded"
	refusedSlow      = "Not delivered because fast producer not stalled and consumer is slow"
)

// Trace collects what becomes of one message.
type Trace struct {
	// Only says that the message is to be judged, but must not have any effect.
	Only bool

	dest      string
	account   string // of the client whose message it is
	hdr       []byte // of the document
	doc       traceDoc
	hopPrefix string // of the hops that leave this server
}

type traceDoc struct {
	Server  ServerInfo   `json:"server"`
	Request traceRequest `json:"request"`
	Hops    int          `json:"hops,omitempty"` // to servers that send documents too
	Events  []any        `json:"events"`
}

type traceRequest struct {
	Header map[string][]string `json:"header,omitempty"`
	Size   int                 `json:"msgsize,omitempty"`
}

// traceEvent begins each event.
type traceEvent struct {
	Type string    `json:"type"`
	Time time.Time `json:"ts"`
}

// traceArrival is the first event: the message has come.
type traceArrival struct {
	traceEvent
	Kind    int    `json:"kind"` // 0: client
	CID     uint64 `json:"cid"`
	Name    string `json:"name,omitempty"`
	Account string `json:"acc"`
	Subject string `json:"subj"`
	Error   string `json:"error,omitempty"`
}

// traceMapping says that a mapping has sent the message elsewhere.
type traceMapping struct {
	traceEvent
	To string `json:"to"`
}

// traceDelivery is about one subscription that matches.
type traceDelivery struct {
	traceEvent
	Kind    int    `json:"kind"`
	CID     uint64 `json:"cid"`
	Name    string `json:"name,omitempty"`
	Hop     string `json:"hop,omitempty"`
	Account string `json:"acc,omitempty"` // if it is another one
	Subject string `json:"sub,omitempty"`
	Queue   string `json:"queue,omitempty"`
	Error   string `json:"error,omitempty"`
}

// traceService says that another account's service is asked.
type traceService struct {
	traceEvent
	Account string `json:"acc"`
	From    string `json:"from"`
	To      string `json:"to"`
}

// traceImport says that somebody in an account that imports the message has subscribed to it.
type traceImport struct {
	traceEvent
	Account string `json:"acc"`
	To      string `json:"to"`
}

// traceStream says what a stream has done with the message.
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

// Stream notes that a stream has stored the message under subj; with unwanted, that
// it needed not, as no consumer wants it. If it refuses the message, refused says why.
func (t *Trace) Stream(name, subj string, unwanted bool, refused string) {
	t.add(&traceStream{event("js"), name, subj, unwanted, refused})
}

// Trace returns what the message's client wants to know of it; nil, mostly, is
// nothing. Valid during the handler call only.
func (m *Msg) Trace() *Trace { return m.trace }

// tracedTooLarge tells of a message beyond the limit, as far as its headers have come.
func (c *client) tracedTooLarge(ev *wire.Event) {
	if !c.wantsTrace(ev.Header) {
		return
	}
	var v verdict
	switch v.trace, v.outcome = c.newTrace(ev, ev.Max); {
	case v.denied():
		c.violation(v.violation(ev))
	case v.outcome == droppedTraceOnly:
		c.ok()
	case v.trace != nil:
		v.trace.refuse("maximum payload exceeded")
		c.srv.sendTrace(v.trace)
	}
}

// newTrace starts the trace that the headers of ev ask for, if any. The outcome is accepted unless
// those headers stop the message.
func (c *client) newTrace(ev *wire.Event, size int) (*Trace, outcome) {
	hdr := headerMap(ev.Header)
	first := func(key string) string {
		if v := hdr[key]; len(v) > 0 {
			return v[0]
		}
		return ""
	}
	// What is traced elsewhere goes where the account says, whoever publishes it.
	own := c.acc.set.Load()
	t := &Trace{dest: first(headerTraceDest), account: c.acc.name}
	elsewhere := t.dest == "" && followed(ev.Header) && rand.IntN(100) < cmp.Or(own.TraceSampling, 100)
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
		c.log.Warn("message not traced: its header "+headerTraceOrigin+" is for servers that trace otherwise", "cid", info.ID)
		return nil, untraced
	case !subject.ValidLiteral(t.dest):
		c.log.Warn("message not traced: "+headerTraceDest+" has to be a subject without wildcards", "cid", info.ID, "dest", t.dest)
		return nil, untraced
	case !elsewhere && (serversOnly([]byte(t.dest)) || !c.perms.Load().mayPublish([]byte(t.dest))):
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

// headerMap returns the headers of a block that have a value.
func headerMap(block []byte) map[string][]string {
	hdr := make(map[string][]string)
	for k, v := range wire.Headers(block) {
		if len(v) > 0 {
			hdr[string(k)] = append(hdr[string(k)], string(v))
		}
	}
	return hdr
}

// WithoutTrace returns a copy of the header block in which tracing is switched off:
// who gets a message later does not trace it again.
func WithoutTrace(hdr []byte) []byte {
	return wire.ReplaceHeader(nil, hdr, headerTraceDest, traceDisabled)
}

// sendTrace publishes what has been found out.
func (s *Server) sendTrace(t *Trace) {
	t.doc.Server = s.Introduce()
	doc, err := json.Marshal(&t.doc)
	if err != nil {
		s.log.Error("message trace not sent", "dest", t.dest, "err", err)
		return
	}
	if bytes.Contains(t.hdr, []byte("gzip")) {
		var b bytes.Buffer
		w := gzip.NewWriter(&b)
		_, _ = w.Write(doc) // into memory
		_ = w.Close()
		doc = b.Bytes()
	}
	s.account(t.account).Publish(t.dest, "", t.hdr, doc)
}

// routeTraced is route for a message that is traced.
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

// deliverOneTraced is deliverOne for a message that is traced. Members that only lag
// behind are not mentioned when another one gets it.
func (p *Publisher) deliverOneTraced(members []destination) bool {
	return p.offerAll(len(members), func(i int) bool { return p.deliverTraced(members[i], !p.picky) })
}

// deliverTraced gives the message to one destination, if it is not only traced, and notes
// which client got it. With say it also notes that one does not take it.
func (p *Publisher) deliverTraced(d destination, say bool) bool {
	t := p.src.trace
	if _, leaves := d.(*passage); leaves {
		return d.deliver(p) // it goes on with the trace, or ends it
	}
	if p.src.via == viaStreamImport && say {
		t.add(&traceImport{event("se"), p.acc.name, string(p.to)})
	}
	if p.src.hideInTrace {
		return t.Only || d.deliver(p)
	}
	if s, ok := d.(*PeerSubscription); ok { // a peer that reads no notes would deliver it in earnest
		_, reads := readsNotes(s.peer)
		return (reads || !t.Only) && d.deliver(p)
	}
	s, ok := d.(*clientSub)
	if !ok {
		h, ok := d.(*Subscription)
		return (!t.Only || ok && h.judges) && d.deliver(p)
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

// refusedBy says why a client's subscription does not take the message; empty if it
// does.
func (p *Publisher) refusedBy(s *clientSub) string {
	c := s.c
	if c == p.client && !c.echo {
		return refusedNoEcho
	}
	if s.filter.Load() && c.perms.Load().denied(p.subj, s.queue) {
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
