package broker

import (
	"bytes"
	"encoding/json"
	"slices"
	"time"
	"unsafe"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/wire"
)

// An importRoute carries out one import. It is a destination in the source account, and republishes
// each message in the other account. Stream messages enter the importing account, and service
// requests enter the exporting account. The route takes a message only if it finds a receiver
// there, so a request without a responder fails at once.
type importRoute struct {
	place
	accounts.Import
	importer  *Account
	route     *accounts.Route
	into      *Account
	answers   accounts.ResponseType
	threshold time.Duration
	latency   accounts.Latency
	traces    bool // message traces continue in the account that this route leads to
}

// importRouteSpec defines an importRoute. A reload keeps the routes whose spec is unchanged.
type importRouteSpec struct {
	importer string
	accounts.Import
	answers   accounts.ResponseType
	threshold time.Duration
	latency   accounts.Latency
	traces    bool
}

// longAckImport returns the import for the long form of the acknowledgements that im imports in the short
// form. The consumers beyond the exporting account's leaf nodes deliver with that form. It reports false
// if im is no such import, or if one of all the account's imports names the long form already.
func longAckImport(im accounts.Import, all []accounts.Import) (_ accounts.Import, ok bool) {
	long, ok := guard.LongAcks(im.Subject)
	if !ok || !im.Service || im.To != "" && im.To != im.Subject {
		return im, false
	}
	im.Subject, im.To = long, ""
	return im, !slices.ContainsFunc(all, func(other accounts.Import) bool {
		namesStream := subject.NumTokens(other.Subject) > 5 // $JS.ACK.DOMAIN.HASH.STREAM.…
		return other.Service && other.Account == im.Account && (subject.Subset(long, other.Subject) || namesStream && subject.Overlaps(long, other.Subject))
	})
}

func (s *Server) newImportRoute(spec importRouteSpec) *importRoute {
	r, _ := spec.Route(spec.importer) // cannot fail: the import was validated with the settings
	return &importRoute{
		acc: s.account(r.From), subject: r.Source,
		Import: spec.Import, importer: s.account(spec.importer),
		route: r, into: s.account(r.Into), answers: spec.answers, threshold: spec.threshold,
		latency: spec.latency, traces: spec.traces,
	}
}

// deliver publishes the message in the other account. A message that came through a stream import
// crosses no further import, and a request crosses only service imports.
//
// In a cluster, only the node where the message was published applies imports. Otherwise a queue
// group with members on several nodes would get several copies.
func (x *importRoute) deliver(p *Publisher) bool {
	if !p.src.via.passes(x) || p.depth >= maxDepth {
		return false
	}
	q := p.borrow(x.into)
	defer q.release()
	q.mapped = x.route.AppendTo(q.mapped[:0], text(p.to))
	widens := len(p.hdr) > 0 && x.widensRollup(p, q.mapped)
	dryRun := p.src.trace != nil && p.src.trace.dryRun != nil
	if !x.Service {
		src := provenance{via: viaStreamImport, noBackpressure: true, trace: p.src.trace, confirmation: p.src.confirmation, hideInTrace: !x.traces && !dryRun}
		src.groupsOnly, src.renamed = p.src.groupsOnly, x.renames()
		hdr := p.hdr
		if widens {
			hdr = withLiteralRollup(hdr)
		}
		return q.routeImported(src, q.mapped, p.shown(), p.reply, hdr, p.data)
	}
	if widens {
		return false // the requester gets "no responders"
	}
	if maps := x.into.set.Load().maps; maps != nil {
		if to, ok := maps.Apply(q.scratch[:0], text(q.mapped)); ok {
			q.scratch = to
			if len(to) == 0 {
				return false // the mapping drops the message
			}
			if RollsUpPattern(to, p.hdr) && !bytes.Equal(to, q.mapped) {
				return false // the export gives no right to all subjects of the mapped pattern
			}
			q.mapped, q.scratch = q.scratch, q.mapped
		}
	}
	src := provenance{via: viaServiceImport, sender: x.sender(p), confirmation: p.src.confirmation, request: p.src.request, noBackpressure: p.src.noBackpressure}
	if dryRun {
		src.trace = p.src.trace
		return q.routeImported(src, q.mapped, nil, nil, nil, nil)
	}
	only := false
	if t := p.src.trace; t != nil {
		t.add(&traceService{event("si"), x.into.name, string(p.to), string(q.mapped)})
		only = t.Only
		if x.traces {
			src.trace = t
		} else if only {
			return false
		}
	}
	m := x.measure(p, src.sender)
	hdr := x.withRequestInfo(p, src.sender)
	if len(p.reply) == 0 || bytes.HasPrefix(p.reply, ackPrefix) {
		m.end(&latencyMetric{Status: 400, Error: "Bad Request"})
		return q.routeImported(src, q.mapped, p.shown(), p.reply, hdr, p.data)
	}
	to := pendingResponse{acc: p.acc, reply: string(p.reply), many: x.answers != accounts.Single, threshold: x.threshold, by: x, meter: m}
	to.responseTopic = leadsToResponseTopic(p.reply, p.hdr)
	key, reply := x.into.expect(to, p.pullInbox(q.mapped))
	delivered := q.routeImported(src, q.mapped, p.shown(), reply, hdr, p.data)
	if !delivered || only {
		x.into.forget(key)
	}
	if !delivered {
		m.end(&latencyMetric{Status: 503, Error: "Service Unavailable"})
	}
	return delivered
}

// renames reports whether the importing account knows the subjects by other names.
func (x *importRoute) renames() bool { return x.To != "" && x.To != x.subject }

// hasGroups reports whether d is a stream import whose queue groups a link knows.
func hasGroups(d destination) bool {
	x, ok := d.(*importRoute)
	return ok && !x.Service && !x.renames()
}

// mapSubject returns the subject in the other account for subj, which must match the route.
func (x *importRoute) mapSubject(subj string) string { return string(x.route.AppendTo(nil, subj)) }

// streamRoutes returns the stream imports that carry messages on subj into other accounts.
func (a *Account) streamRoutes(subj string) (list []*importRoute) {
	outlets := a.outRoutes.Load()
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

// hasReceiver reports whether a message on subj has a receiver, in this account or through imports.
// came says how the message entered the account, which limits the imports that it may cross. depth
// counts the imports crossed so far.
func (a *Account) hasReceiver(subj string, came via, depth int) bool {
	var r subject.Result[destination]
	a.index.Match(subj, &r)
	listens := func(d destination) bool { return setTerm(d) == 0 }
	hasMember := func(g subject.Group[destination]) bool { return slices.ContainsFunc(g.Members, listens) }
	return slices.ContainsFunc(r.Queues, hasMember) || slices.ContainsFunc(r.Plain, func(d destination) bool {
		x, ok := d.(*importRoute)
		if !ok {
			return listens(d)
		}
		return came.passes(x) && depth < maxDepth && x.into.hasReceiver(x.mapSubject(subj), x.via(), depth+1)
	})
}

// shown returns the subject that receivers of the current message see, if it differs from the
// subject that routes the message; otherwise nil. Imports rewrite only the routing subject.
func (p *Publisher) shown() []byte {
	if bytes.Equal(p.subj, p.to) {
		return nil
	}
	return p.subj
}

// routeImported publishes a message that comes from another account. shown is the subject that
// receivers see, or nil if that is subj. It disables the message's trace header, so that only the
// import's allow_trace setting decides about tracing here, even if a receiver republishes the
// message.
func (p *Publisher) routeImported(src provenance, subj, shown, reply, hdr, data []byte) bool {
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
	if m.src.confirmation != nil {
		return p.routeWithConfirmation(&m)
	}
	if src.trace != nil {
		return p.routeTraced(e, &m)
	}
	return p.route(e, &m)
}

// borrow returns a publisher for the account a whose messages are flushed together with those of p.
// Return it with [Publisher.release]. It comes from a pool, so that a client need not keep a
// publisher for every account that imports from its own.
func (p *Publisher) borrow(a *Account) *Publisher {
	q := a.pool.Get().(*Publisher)
	q.root, q.outer, q.depth = p.root, p.first(), p.depth+1
	return q
}

// release returns a borrowed publisher to its account's pool.
func (q *Publisher) release() {
	for n := q; n != nil; n = n.child {
		n.root = q
	}
	q.outer, q.depth = nil, 0
	q.acc.pool.Put(q)
}

// sender returns those details of the requesting client that the exporting account may see. If the
// request crosses several imports, the Share setting of the first import decides, because that
// import belongs to the client's own account.
func (x *importRoute) sender(p *Publisher) *ClientInfo {
	c := p.sender()
	if c == nil || p.src.via == viaServiceImport || p.src.via == viaPublish && x.Share {
		return c
	}
	return &ClientInfo{ID: c.ID, Account: c.Account, Headers: c.Headers, NoResponders: c.NoResponders, Server: c.Server, c: c.c, unshared: true}
}

// headerRequestInfo identifies the requester to a service in another account.
const headerRequestInfo = "Nats-Request-Info"

// WithoutRequester returns hdr without the Nats-Request-Info header, for callers that store the
// message.
func WithoutRequester(hdr []byte) []byte {
	if !bytes.Contains(hdr, []byte(headerRequestInfo)) {
		return hdr
	}
	return wire.WithoutHeader(nil, hdr, headerRequestInfo)
}

// requester is the JSON value of headerRequestInfo.
type requester struct {
	Start   *time.Time    `json:"start,omitempty"`
	Host    string        `json:"host,omitempty"`
	ID      uint64        `json:"id,omitempty"`
	Account string        `json:"acc,omitempty"`
	Service string        `json:"svc,omitempty"` // the last account that the request passed through
	User    string        `json:"user,omitempty"`
	Name    string        `json:"name,omitempty"`
	Lang    string        `json:"lang,omitempty"`
	Version string        `json:"ver,omitempty"`
	RTT     time.Duration `json:"rtt,omitempty"`
	Server  string        `json:"server,omitempty"`
	Kind    string        `json:"kind,omitempty"`
	Type    string        `json:"client_type,omitempty"`
}

// withRequestInfo returns the header of p's message with a Nats-Request-Info that describes c. It
// removes any such header that the client sent.
func (x *importRoute) withRequestInfo(p *Publisher, c *ClientInfo) []byte {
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
	return wire.WithHeader(nil, hdr, headerRequestInfo, text(who)) // a new slice, because it must stay valid for [Msg.Later]
}

// describeClient describes c for the header Nats-Request-Info. It gives details only if c is a
// client or a leaf of this server, and its import has Share set.
func (s *Server) describeClient(c *ClientInfo) *requester {
	doc := &requester{Account: c.Account}
	if c.c == nil && !c.leaf {
		return doc
	}
	doc.RTT = c.RTT()
	if !c.unshared {
		start := c.Start().UTC()
		doc.Start, doc.Host, doc.ID, doc.User, doc.Name, doc.Lang, doc.Version = &start, c.IP, c.ID, c.User, c.Name, c.Lang, c.Version
		doc.Server, doc.Kind, doc.Type = s.Name(), "Client", c.Type()
	}
	if c.leaf {
		doc.Kind, doc.Type = "Leafnode", ""
	}
	return doc
}

// text returns b as a string that is valid as long as b does not change.
func text(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
