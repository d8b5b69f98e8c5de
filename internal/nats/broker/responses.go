package broker

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/guard"
)

// responseRouter carries an account's responses back to requesters in other accounts. Each request
// gets a fresh reply subject that leads to the requester's reply subject. So the service can
// publish nothing else in the requester's account.
type responseRouter struct {
	mu     sync.Mutex
	tables map[*Account]*requestTable
	names  map[tableName]*responseName
}

// responseName is the subscription to the reply subjects that begin with one tableName.
type responseName struct {
	place
	table *requestTable
}

func (n *responseName) deliver(p *Publisher) bool { return n.acc.responses.deliver(p) }

// requestTable holds the unanswered requests of one requesting account. Each account has its own
// table, so one that floods a service cannot evict the requests of others.
type requestTable struct {
	name tableName
	// Requests are kept in two maps, so that they can expire a whole map at a time. New requests go
	// into the map open. When that map is large or old enough, it replaces the map older, whose
	// requests are dropped.
	open, older map[responseKey]pendingResponse
	turned      time.Time
	longest     time.Duration // the longest response timeout of any request so far
}

const (
	responsePrefix = guard.ResponsePrefix
	// maxPendingResponses is the maximum size of each of the two maps of a requestTable. So the
	// oldest requests are dropped when the number of unanswered ones is between this limit and
	// twice this limit.
	maxPendingResponses = 128 << 10
)

// responseKey identifies a request from another account. It is the part of the generated reply
// subject after the prefix. It has two subject tokens as in nats-server, because existing
// permissions expect that. The first token identifies the requestTable.
type (
	responseKey [len(tableName{}) + 1 + 10]byte
	tableName   [8]byte
)

// measuredMark begins the second token of a reply subject if the latency of its request is
// measured.
const measuredMark = '-'

// responseTopicMark ends a reply subject that leads to the Response Topic of an MQTT client.
const responseTopicMark = '_'

// isMeasured reports whether subj looks like the reply subject of a request whose latency is
// measured.
func isMeasured(subj []byte) bool {
	const length, mark = len(responsePrefix) + len(responseKey{}), len(responsePrefix) + len(tableName{}) + 1
	return len(subj) == length && subj[mark] == measuredMark && bytes.HasPrefix(subj, []byte(responsePrefix))
}

// fillRandom fills b, which has at most ten bytes, with random letters and digits.
func fillRandom(b []byte) {
	const digits = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	n := rand.Uint64()
	for i := range b {
		b[i] = digits[n%uint64(len(digits))]
		n /= uint64(len(digits))
	}
}

// pendingResponse describes an expected response and its destination.
type pendingResponse struct {
	acc       *Account
	reply     string
	many      bool // several responses are expected, ended by an empty message
	threshold time.Duration
	until     time.Time

	meter         *meter // nil unless the latency is measured
	responseTopic bool   // see responseTopicMark

	by  *importRoute     // the import that the request came through
	set *accountSettings // the importer's settings when the import was last seen to exist; avoids a repeated search
}

// permitted reports whether the import that the request took still exists.
func (to *pendingResponse) permitted() bool {
	now := to.by.importer.set.Load()
	if now != to.set && !slices.ContainsFunc(now.Imports, to.by.SameExport) {
		return false
	}
	to.set = now
	return true
}

// expect creates a reply subject in this account for a request from another account. Responses on
// it are routed to the account and subject that the parameter to names. If inbox is not nil, the
// new reply subject stops having a subscriber when that subscription ends.
func (a *Account) expect(to pendingResponse, inbox *clientSub) (responseKey, []byte) {
	if to.threshold <= 0 {
		to.threshold = accounts.DefaultThreshold
	}
	to.set = to.by.importer.set.Load()
	x := a.ensureResponses()
	now := time.Now()
	x.mu.Lock()
	defer x.mu.Unlock()
	who := x.tables[to.acc]
	if who == nil {
		who = &requestTable{open: make(map[responseKey]pendingResponse), turned: now}
		x.tables[to.acc], who.name = who, a.addNameLocked(who)
	}
	name := who.name
	if inbox != nil {
		name = inbox.nameLocked(a, who)
	}
	var key responseKey
	n := copy(key[:], name[:])
	key[n] = '.'
	fillRandom(key[n+1:])
	if to.meter != nil {
		key[n+1] = measuredMark
	}
	if to.responseTopic {
		key[len(key)-1] = responseTopicMark
	}
	who.keep(key, to, now)
	return key, append([]byte(responsePrefix), key[:]...)
}

// addNameLocked picks a new random token to begin the keys of generated reply subjects, and
// subscribes to all reply subjects with that token. The token is unique to this node, so other
// nodes forward only the responses that this node expects. The caller holds the responseRouter's
// lock.
func (a *Account) addNameLocked(who *requestTable) (name tableName) {
	fillRandom(name[:])
	n := &responseName{place{acc: a, subject: responsePrefix + string(name[:]) + ".*"}, who}
	a.responses.names[name] = n
	n.enter(n, true)
	a.own.Add(1)
	return name
}

// removeNameLocked undoes addNameLocked. Further calls do nothing.
func (a *Account) removeNameLocked(name tableName) {
	if n := a.responses.names[name]; n != nil {
		delete(a.responses.names, name)
		n.leave(n, true)
		a.own.Add(-1)
	}
}

// keep records an expected response and starts its timeout.
func (x *requestTable) keep(key responseKey, to pendingResponse, now time.Time) {
	x.longest = max(x.longest, to.threshold)
	if len(x.open) >= maxPendingResponses || now.Sub(x.turned) > x.longest {
		x.older, x.open, x.turned = x.open, make(map[responseKey]pendingResponse), now
	}
	to.until = now.Add(to.threshold)
	x.open[key] = to
}

// ensureResponses returns the account's responseRouter, and creates it on first use.
func (a *Account) ensureResponses() *responseRouter {
	a.responsesOnce.Do(func() {
		a.responses = &responseRouter{tables: make(map[*Account]*requestTable), names: make(map[tableName]*responseName)}
	})
	return a.responses
}

// forget stops expecting a response to the request with that key.
func (a *Account) forget(key responseKey) {
	x := a.responses
	x.mu.Lock()
	defer x.mu.Unlock()
	if n := x.names[tableName(key[:])]; n != nil {
		delete(n.table.open, key)
		delete(n.table.older, key)
	}
}

// find returns the unexpired response that is expected under the key, and its table. The caller
// holds mu.
func (x *responseRouter) find(key responseKey, now time.Time) (who *requestTable, to pendingResponse, ok bool) {
	n := x.names[tableName(key[:])]
	if n == nil {
		return nil, pendingResponse{}, false
	}
	who = n.table
	if to, ok = who.open[key]; !ok {
		to, ok = who.older[key]
	}
	return who, to, ok && !now.After(to.until)
}

// take returns the response that is expected under the key, if any. It removes the entry unless
// more responses may follow.
func (x *responseRouter) take(key responseKey, last bool) (pendingResponse, bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	now := time.Now()
	who, to, ok := x.find(key, now)
	if !ok {
		return pendingResponse{}, false
	}
	delete(who.older, key)
	delete(who.open, key)
	if !to.permitted() {
		return pendingResponse{}, false
	}
	if to.many && !last {
		who.keep(key, to, now)
	}
	return to, true
}

// keyOf extracts the responseKey from a reply subject that Account.expect has generated.
func keyOf(subj string) (key responseKey, ok bool) {
	name, ok := strings.CutPrefix(subj, responsePrefix)
	if !ok || len(name) != len(key) {
		return key, false
	}
	copy(key[:], name)
	return key, true
}

// resolveResponse returns the account and subject that a response on subj would go to. The result
// ours is false if this node does not route responses on subj. The returned account is nil if no
// response is expected.
func (a *Account) resolveResponse(subj string) (to *Account, reply string, ours bool) {
	key, ours := keyOf(subj)
	if !ours {
		return nil, "", false
	}
	x := a.ensureResponses()
	x.mu.Lock()
	defer x.mu.Unlock()
	who, at, ok := x.find(key, time.Now())
	if who == nil && (a.Clustered() || a.namedByLeaf(subj)) { // another server created this reply subject, and routes its responses
		return nil, "", false
	}
	if !ok || !at.permitted() {
		return nil, "", true
	}
	return at.acc, at.reply, true
}

// LeadsNowhere reports whether subj is a reply subject that a link or an import has made, and that no longer leads
// to its requester. A subscription that begins with a wildcard is no way there.
func (a *Account) LeadsNowhere(subj string) bool {
	if _, imported := keyOf(subj); !imported && !guard.MadeByLink(subj) {
		return false
	}
	if to, reply, ours := a.resolveResponse(subj); ours {
		return to == nil || to.LeadsNowhere(reply)
	}
	var r subject.Result[destination]
	a.index.Match(subj, &r)
	return !slices.ContainsFunc(r.Plain, func(d destination) bool {
		s, ok := d.(interface{ filter() string })
		return ok && s.filter()[0] == subj[0]
	})
}

// namedByLeaf reports whether a server beyond a leaf has subscribed to the first token of the reply
// subject subj, as addNameLocked does. A wider wildcard is no such sign.
func (a *Account) namedByLeaf(subj string) bool {
	var r subject.Result[destination]
	a.index.Match(subj, &r)
	own := subj[:len(responsePrefix)+len(tableName{})] + ".*"
	return slices.ContainsFunc(r.Plain, func(d destination) bool {
		s, ok := d.(*LeafSubscription)
		return ok && s.subject == own
	})
}

// deliver publishes a response in the requester's account.
func (x *responseRouter) deliver(p *Publisher) bool {
	key, ok := keyOf(text(p.to))
	if !ok || p.depth >= maxDepth {
		return false
	}
	// An empty message ends a series of responses, unless it has a reply subject.
	to, ok := x.take(key, len(p.hdr) == 0 && len(p.data) == 0 && len(p.reply) == 0)
	if !ok {
		return false
	}
	to.meter.answered(p.sender())
	if RollsUpPattern(bytesOf(to.reply), p.hdr) { // a reply subject needs no right to publish
		return false
	}
	q := p.borrow(to.acc)
	defer q.release()
	src := provenance{via: viaResponse, sender: p.sender(), noBackpressure: true}
	src.request = p.src.request && p.acc.srv.serverReply(bytesOf(to.reply)) // handlers may act on the response only if its destination is a reply subject that a server generated, not one that the requester chose
	reply := p.reply
	if len(reply) > 0 && !bytes.HasPrefix(reply, ackPrefix) { // the response has a reply subject itself, so set up a route back
		_, reply = to.acc.expect(pendingResponse{acc: p.acc, reply: string(p.reply), threshold: to.threshold, by: to.by}, nil)
	}
	return q.routeImported(src, []byte(to.reply), p.shown(), reply, p.hdr, p.data)
}
