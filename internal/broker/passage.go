package broker

import (
	"bytes"
	"encoding/json"
	"slices"
	"time"
	"unsafe"

	"petiole/internal/accounts"
	"petiole/internal/subject"
	"petiole/internal/wire"
)

// A passage is an import at work: a destination in the account that messages come from,
// which publishes them in another one. Streams enter the importing account, requests to
// services the exporting one. It counts as a subscriber only if there is one behind it, so
// that requests which nobody there serves are answered at once.
type passage struct {
	place
	accounts.Import
	importer  *Account
	route     *accounts.Route
	into      *Account
	answers   accounts.Answers
	threshold time.Duration
	latency   accounts.Latency
	traces    bool // go on behind it
}

// passageSpec is what a passage is made from. One that has not changed stays.
type passageSpec struct {
	importer string
	accounts.Import
	answers   accounts.Answers
	threshold time.Duration
	latency   accounts.Latency
	traces    bool
}

func (s *Server) newPassage(spec passageSpec) *passage {
	r, _ := spec.Route(spec.importer) // checked with the settings
	return &passage{
		place:  place{acc: s.account(r.From), subject: r.Source},
		Import: spec.Import, importer: s.account(spec.importer),
		route: r, into: s.account(r.Into), answers: spec.answers, threshold: spec.threshold,
		latency: spec.latency, traces: spec.traces,
	}
}

// deliver publishes the message in the other account. What has been imported as a stream
// goes no further, and what came as a request is not heard by others: only requests pass
// several accounts.
//
// Where there are other servers, the one that a client publishes to does this for all of
// them: the members of a queue group may be at any of them, and get one copy.
func (x *passage) deliver(p *Publisher) bool {
	if !p.src.via.passes(x) || p.depth >= maxDepth {
		return false
	}
	q := p.inside(x.into)
	defer q.back()
	q.mapped = x.route.AppendTo(q.mapped[:0], text(p.to))
	if !x.Service {
		src := source{via: viaStreamImport, noBackpressure: true, trace: p.src.trace, hideInTrace: !x.traces}
		return q.pass(src, q.mapped, p.shown(), p.reply, p.hdr, p.data)
	}
	if maps := x.into.set.Load().maps; maps != nil {
		if to, ok := maps.Apply(q.scratch[:0], text(q.mapped)); ok {
			if q.scratch = to; len(to) == 0 {
				return false // lost, as the mapping wants it
			}
			q.mapped, q.scratch = q.scratch, q.mapped
		}
	}
	src := source{via: viaServiceImport, sender: x.sender(p), request: p.src.request, noBackpressure: p.src.noBackpressure}
	only := false
	if t := p.src.trace; t != nil {
		t.add(&traceService{event("si"), x.into.name, string(p.to), string(q.mapped)})
		if only = t.Only; x.traces {
			src.trace = t
		} else if only {
			return false
		}
	}
	m := x.measure(p, src.sender)
	hdr := x.introduce(p, src.sender)
	if len(p.reply) == 0 || bytes.HasPrefix(p.reply, ackPrefix) {
		m.end(&latencyMetric{Status: 400, Error: "Bad Request"})
		return q.pass(src, q.mapped, p.shown(), p.reply, hdr, p.data)
	}
	to := answer{acc: p.acc, reply: string(p.reply), many: x.answers != accounts.Single, threshold: x.threshold, by: x, meter: m}
	key, reply := x.into.expect(to, p.pullInbox(q.mapped))
	delivered := q.pass(src, q.mapped, p.shown(), reply, hdr, p.data)
	if !delivered || only {
		x.into.forget(key)
	}
	if !delivered {
		m.end(&latencyMetric{Status: 503, Error: "Service Unavailable"})
	}
	return delivered
}

// lead returns the subject in the other account that subj, which the import has, leads to.
func (x *passage) lead(subj string) string { return string(x.route.AppendTo(nil, subj)) }

// streamsOf returns the imports that take messages on subj into other accounts as those of
// a stream.
func (a *Account) streamsOf(subj string) (list []*passage) {
	outlets := a.outlets.Load()
	if outlets == nil {
		return nil
	}
	for _, x := range *outlets {
		if !x.Service && !x.closed.Load() && subject.Matches(x.subject, subj) {
			list = append(list, x)
		}
	}
	return list
}

// hears reports whether anybody gets a message on subj that came in that way, also behind
// imports.
func (a *Account) hears(subj string, came via, depth int) bool {
	var r subject.Result[destination]
	a.index.Match(subj, &r)
	return len(r.Queues) > 0 || slices.ContainsFunc(r.Plain, func(d destination) bool {
		x, ok := d.(*passage)
		next := viaStreamImport
		switch {
		case !ok:
			return true
		case !came.passes(x) || depth >= maxDepth:
			return false
		case x.Service:
			next = viaServiceImport
		}
		return x.into.hears(x.lead(subj), next, depth+1)
	})
}

// shown returns the subject that receivers see instead of that by which they get the
// message; nil if there is none. It is the same in all accounts.
func (p *Publisher) shown() []byte {
	if bytes.Equal(p.subj, p.to) {
		return nil
	}
	return p.subj
}

// pass publishes a message that came from another account; shown may be nil. Who wants it
// traced there has no say here, also if somebody sends it on: the import decides.
func (p *Publisher) pass(src source, subj, shown, reply, hdr, data []byte) bool {
	if wantsTrace(hdr) {
		hdr = WithoutTrace(hdr)
	}
	e := p.cache.Lookup(subj)
	if shown == nil {
		shown = subj
	}
	if e.Note&noteValid == 0 {
		return false
	}
	m := message{src, subj, shown, reply, hdr, data}
	if src.trace != nil {
		return p.routeTraced(e, &m)
	}
	return p.route(e, &m)
}

// inside returns a publisher for what p brings into another account, until it is given
// [Publisher.back]. Clients have none of their own for each account that hears them.
func (p *Publisher) inside(a *Account) *Publisher {
	q := a.pool.Get().(*Publisher)
	q.root, q.depth = p.root, p.depth+1
	return q
}

// back makes q, which is from inside, one of its account's own again.
func (q *Publisher) back() {
	for n := q; n != nil; n = n.child {
		n.root = q
	}
	q.depth = 0
	q.acc.pool.Put(q)
}

// sender returns what the exporting account may know of the client that sent p's message. The
// first import decides, because it belongs to the client's own account.
func (x *passage) sender(p *Publisher) *ClientInfo {
	c := p.asker()
	if c == nil || p.src.via == viaServiceImport || p.src.via == viaPublish && x.Share {
		return c
	}
	return &ClientInfo{ID: c.ID, Account: c.Account, Headers: c.Headers, NoResponders: c.NoResponders, Server: c.Server, c: c.c, unshared: true}
}

// headerRequestInfo tells a service of another account who asks.
const headerRequestInfo = "Nats-Request-Info"

// WithoutRequester returns the headers hdr less who asks, for those who keep the message.
func WithoutRequester(hdr []byte) []byte {
	if !bytes.Contains(hdr, []byte(headerRequestInfo)) {
		return hdr
	}
	return wire.WithoutHeader(nil, hdr, headerRequestInfo)
}

// requester is the document of that header.
type requester struct {
	Start   *time.Time    `json:"start,omitempty"`
	Host    string        `json:"host,omitempty"`
	ID      uint64        `json:"id,omitempty"`
	Account string        `json:"acc,omitempty"`
	Service string        `json:"svc,omitempty"` // the account that the request has passed last
	User    string        `json:"user,omitempty"`
	Name    string        `json:"name,omitempty"`
	Lang    string        `json:"lang,omitempty"`
	Version string        `json:"ver,omitempty"`
	RTT     time.Duration `json:"rtt,omitempty"`
	Server  string        `json:"server,omitempty"`
	Kind    string        `json:"kind,omitempty"`
	Type    string        `json:"client_type,omitempty"`
}

// introduce returns the headers of p's message with who asks: the account, and more if its
// import shares that. What the client itself says there does not count.
func (x *passage) introduce(p *Publisher, c *ClientInfo) []byte {
	hdr := WithoutRequester(p.hdr)
	if c == nil {
		return hdr
	}
	doc := x.acc.srv.describeClient(c)
	if p.src.via != viaPublish {
		doc.Service = p.acc.name
	}
	who, err := json.Marshal(doc)
	if err != nil {
		return hdr
	}
	return wire.WithHeader(nil, hdr, headerRequestInfo, text(who)) // see [Msg.Later]
}

// describeClient tells who the client is: its account only, or all.
func (s *Server) describeClient(c *ClientInfo) *requester {
	doc := &requester{Account: c.Account}
	if c.c == nil {
		return doc
	}
	if doc.RTT = c.RTT(); !c.unshared {
		start := c.Start().UTC()
		doc.Start, doc.Host, doc.ID, doc.User, doc.Name, doc.Lang, doc.Version = &start, c.IP, c.ID, c.User, c.Name, c.Lang, c.Version
		doc.Server, doc.Kind, doc.Type = s.Name(), "Client", "nats"
	}
	return doc
}

// text returns b as a string that is valid as long as b does not change.
func text(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
