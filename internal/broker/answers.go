package broker

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/accounts"
)

// responseRouter carries an account's responses back to requesters in other accounts. Each request
// gets a fresh reply subject that leads to the requester's reply subject. So the service can
// publish nothing else in the requester's account.
type answers struct {
	mu     sync.Mutex
	askers map[*Account]*asker
	names  map[askerName]*asker
}

// requestTable holds the unanswered requests of one requesting account. Each account has its own
// table, so one that floods a service cannot evict the requests of others.
type asker struct {
	name askerName
	// Two generations of requests. When open is large or old enough, it replaces older, whose
	// requests are dropped.
	open, older map[answerKey]answer
	turned      time.Time
	longest     time.Duration // the longest response threshold so far
}

const (
	answersPrefix = "_R_."
	// maxPendingResponses is the size of one generation of a requestTable. The oldest requests are
	// dropped when one to two times this number are unanswered.
	maxAnswers = 128 << 10
)

// responseKey is the part of a reply subject after the prefix. It has two tokens as in nats-server,
// because existing permissions expect that. The first token identifies the requestTable.
type (
	answerKey [len(askerName{}) + 1 + 10]byte
	askerName [8]byte
)

// measuredMark begins the second token of the reply subject of a measured request.
const measuredMark = '-'

// isMeasured reports whether subj looks like the reply subject of a measured request.
func isMeasured(subj []byte) bool {
	const length, mark = len(answersPrefix) + len(answerKey{}), len(answersPrefix) + len(askerName{}) + 1
	return len(subj) == length && subj[mark] == measuredMark && bytes.HasPrefix(subj, []byte(answersPrefix))
}

// fillRandom fills b, which has at most ten bytes, with random letters and digits.
func scramble(b []byte) {
	const digits = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	n := rand.Uint64()
	for i := range b {
		b[i] = digits[n%uint64(len(digits))]
		n /= uint64(len(digits))
	}
}

// pendingResponse describes an expected response and its destination.
type answer struct {
	acc       *Account
	reply     string
	many      bool // several responses are expected, ended by an empty message
	threshold time.Duration
	until     time.Time

	meter *meter // nil unless the latency is measured

	by  *passage         // the route that the request took
	set *accountSettings // the importer's settings when by was last found in them
}

// permitted reports whether the import that the request took still exists.
func (to *answer) permitted() bool {
	now := to.by.importer.set.Load()
	if now != to.set && !slices.ContainsFunc(now.Imports, to.by.SameExport) {
		return false
	}
	to.set = now
	return true
}

// expect returns a new reply subject in the account, and routes responses on it as to describes. If
// inbox is set, the reply subject loses its interest when that subscription ends.
func (a *Account) expect(to answer, inbox *clientSub) (answerKey, []byte) {
	if to.threshold <= 0 {
		to.threshold = accounts.DefaultThreshold
	}
	to.set = to.by.importer.set.Load()
	x := a.answering()
	now := time.Now()
	x.mu.Lock()
	defer x.mu.Unlock()
	who := x.askers[to.acc]
	if who == nil {
		who = &asker{open: make(map[answerKey]answer), turned: now}
		x.askers[to.acc], who.name = who, a.addNameLocked(who)
	}
	name := who.name
	if inbox != nil {
		name = inbox.nameLocked(a, who)
	}
	var key answerKey
	n := copy(key[:], name[:])
	key[n] = '.'
	if scramble(key[n+1:]); to.meter != nil {
		key[n+1] = measuredMark
	}
	who.keep(key, to, now)
	return key, append([]byte(answersPrefix), key[:]...)
}

// addNameLocked subscribes to the responses under a new random name. The name is unique to this
// node, so other nodes forward only this node's responses.
func (a *Account) addNameLocked(who *asker) (name askerName) {
	scramble(name[:])
	a.answers.names[name] = who
	name.place(a).enter(a.answers, true)
	a.own.Add(1)
	return name
}

// removeNameLocked undoes addNameLocked. Further calls do nothing.
func (a *Account) removeNameLocked(name askerName) {
	if a.answers.names[name] != nil {
		delete(a.answers.names, name)
		name.place(a).leave(a.answers, true)
		a.own.Add(-1)
	}
}

func (n askerName) place(a *Account) *place {
	return &place{acc: a, subject: answersPrefix + string(n[:]) + ".*"}
}

// keep records an expected response and starts its timeout.
func (x *asker) keep(key answerKey, to answer, now time.Time) {
	x.longest = max(x.longest, to.threshold)
	if len(x.open) >= maxAnswers || now.Sub(x.turned) > x.longest {
		x.older, x.open, x.turned = x.open, make(map[answerKey]answer), now
	}
	to.until = now.Add(to.threshold)
	x.open[key] = to
}

// ensureResponses returns the account's responseRouter, and creates it on first use.
func (a *Account) answering() *answers {
	a.answersOnce.Do(func() {
		a.answers = &answers{askers: make(map[*Account]*asker), names: make(map[askerName]*asker)}
	})
	return a.answers
}

// forget drops an expected response.
func (a *Account) forget(key answerKey) {
	x := a.answers
	x.mu.Lock()
	defer x.mu.Unlock()
	if who := x.names[askerName(key[:])]; who != nil {
		delete(who.open, key)
		delete(who.older, key)
	}
}

// find returns the unexpired response that is expected under the key, and its table. The caller
// holds mu.
func (x *answers) find(key answerKey, now time.Time) (who *asker, to answer, ok bool) {
	if who = x.names[askerName(key[:])]; who == nil {
		return nil, answer{}, false
	}
	if to, ok = who.open[key]; !ok {
		to, ok = who.older[key]
	}
	return who, to, ok && !now.After(to.until)
}

// take returns the response that is expected under the key, if any. It removes the entry unless
// more responses may follow.
func (x *answers) take(key answerKey, last bool) (answer, bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	now := time.Now()
	who, to, ok := x.find(key, now)
	if !ok {
		return answer{}, false
	}
	delete(who.older, key)
	delete(who.open, key)
	if !to.permitted() {
		return answer{}, false
	}
	if to.many && !last {
		who.keep(key, to, now)
	}
	return to, true
}

// keyOf extracts the key from a reply subject that expect made.
func keyOf(subj string) (key answerKey, ok bool) {
	name, ok := strings.CutPrefix(subj, answersPrefix)
	if !ok || len(name) != len(key) {
		return key, false
	}
	copy(key[:], name)
	return key, true
}

// resolveResponse returns the account and subject that a response on subj would go to. ours is
// false if this node does not route responses on subj. to is nil if no response is expected.
func (a *Account) follow(subj string) (to *Account, reply string, ours bool) {
	key, ours := keyOf(subj)
	if !ours {
		return nil, "", false
	}
	x := a.answering()
	x.mu.Lock()
	defer x.mu.Unlock()
	who, at, ok := x.find(key, time.Now())
	if who == nil && a.Clustered() { // another node made the subject
		return nil, "", false
	}
	if !ok || !at.permitted() {
		return nil, "", true
	}
	return at.acc, at.reply, true
}

// deliver publishes a response in the requester's account.
func (x *answers) deliver(p *Publisher) bool {
	key, ok := keyOf(text(p.to))
	if !ok || p.depth >= maxDepth {
		return false
	}
	// An empty message ends a series of responses, unless it has a reply subject.
	to, ok := x.take(key, len(p.hdr) == 0 && len(p.data) == 0 && len(p.reply) == 0)
	if !ok {
		return false
	}
	to.meter.answered(p.asker())
	q := p.inside(to.acc)
	defer q.back()
	src := source{via: viaResponse, sender: p.asker(), noBackpressure: true}
	src.request = p.src.request && p.acc.srv.serverReply(bytesOf(to.reply)) // the requester chose any other subject
	reply := p.reply
	if len(reply) > 0 && !bytes.HasPrefix(reply, ackPrefix) { // the response expects a response itself
		_, reply = to.acc.expect(answer{acc: p.acc, reply: string(p.reply), threshold: to.threshold, by: to.by}, nil)
	}
	return q.pass(src, []byte(to.reply), p.shown(), reply, p.hdr, p.data)
}
