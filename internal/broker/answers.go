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

// answers are where an account's answers to requests of other accounts go. Each such
// request has a reply subject of its own, which leads back to the asker's: nobody can
// publish anything else there.
type answers struct {
	mu     sync.Mutex
	askers map[*Account]*asker
	names  map[askerName]*asker
}

// asker is an account that answers are expected for. Each has its own, so that one which
// asks without end makes no other lose answers.
type asker struct {
	name askerName
	// open has the newest, older those before. What is in older is forgotten when open
	// has grown or aged enough to take its place.
	open, older map[answerKey]answer
	turned      time.Time
	longest     time.Duration // threshold so far
}

const (
	answersPrefix = "_R_."
	// maxAnswers is how many requests of an account may be unanswered before the oldest
	// are forgotten, between one and two times so many.
	maxAnswers = 128 << 10
)

// answerKey is what a reply subject has behind the prefix: two tokens, as those of
// nats-server, for whom permissions are written. The first is the name of the asker.
type (
	answerKey [len(askerName{}) + 1 + 10]byte
	askerName [8]byte
)

// measuredMark begins the second token of the reply subject of a measured request.
const measuredMark = '-'

// isMeasured reports whether subj looks like such a reply subject.
func isMeasured(subj []byte) bool {
	const length, mark = len(answersPrefix) + len(answerKey{}), len(answersPrefix) + len(askerName{}) + 1
	return len(subj) == length && subj[mark] == measuredMark && bytes.HasPrefix(subj, []byte(answersPrefix))
}

// scramble fills b, of at most ten octets, with what nobody can guess.
func scramble(b []byte) {
	const digits = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	n := rand.Uint64()
	for i := range b {
		b[i] = digits[n%uint64(len(digits))]
		n /= uint64(len(digits))
	}
}

// answer is what is expected, and where it goes.
type answer struct {
	acc       *Account
	reply     string
	many      bool // until an empty message ends them
	threshold time.Duration
	until     time.Time

	meter *meter // nil: nobody wants to know how long it takes

	by  *passage         // of the request
	set *accountSettings // with which by was last known to be there
}

// permitted reports whether the import by which was asked is still there.
func (to *answer) permitted() bool {
	now := to.by.importer.set.Load()
	if now != to.set && !slices.ContainsFunc(now.Imports, to.by.SameExport) {
		return false
	}
	to.set = now
	return true
}

// expect returns a reply subject in the account from which answers go to where to says. If inbox
// is set, the subject ends with that subscription.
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

// addNameLocked subscribes to the answers under a new name. The name is this node's own, so other
// nodes send it only its own answers.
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

// keep notes an answer that is expected from now on.
func (x *asker) keep(key answerKey, to answer, now time.Time) {
	x.longest = max(x.longest, to.threshold)
	if len(x.open) >= maxAnswers || now.Sub(x.turned) > x.longest {
		x.older, x.open, x.turned = x.open, make(map[answerKey]answer), now
	}
	to.until = now.Add(to.threshold)
	x.open[key] = to
}

// answering returns the account's answers, which are made for the first request.
func (a *Account) answering() *answers {
	a.answersOnce.Do(func() {
		a.answers = &answers{askers: make(map[*Account]*asker), names: make(map[askerName]*asker)}
	})
	return a.answers
}

// forget expects an answer no longer.
func (a *Account) forget(key answerKey) {
	x := a.answers
	x.mu.Lock()
	defer x.mu.Unlock()
	if who := x.names[askerName(key[:])]; who != nil {
		delete(who.open, key)
		delete(who.older, key)
	}
}

// find returns what is expected under the key and who expects it, unless it is too late.
// The caller holds mu.
func (x *answers) find(key answerKey, now time.Time) (who *asker, to answer, ok bool) {
	if who = x.names[askerName(key[:])]; who == nil {
		return nil, answer{}, false
	}
	if to, ok = who.open[key]; !ok {
		to, ok = who.older[key]
	}
	return who, to, ok && !now.After(to.until)
}

// take returns what is expected under the key, if it is; a single answer is not
// expected again, nor are any after the last.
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

// keyOf returns what a reply subject that expect has made stands for.
func keyOf(subj string) (key answerKey, ok bool) {
	name, ok := strings.CutPrefix(subj, answersPrefix)
	if !ok || len(name) != len(key) {
		return key, false
	}
	copy(key[:], name)
	return key, true
}

// follow returns the account and the subject where answers to a subject of another
// account arrive. ours is false for other subjects; to is nil if no answer is expected.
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

// deliver gives an answer to whom it is for.
func (x *answers) deliver(p *Publisher) bool {
	key, ok := keyOf(text(p.to))
	if !ok || p.depth >= maxDepth {
		return false
	}
	// What wants an answer itself is not the last, as empty messages of a stream.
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
	if len(reply) > 0 && !bytes.HasPrefix(reply, ackPrefix) { // the answer is a request itself
		_, reply = to.acc.expect(answer{acc: p.acc, reply: string(p.reply), threshold: to.threshold, by: to.by}, nil)
	}
	return q.pass(src, []byte(to.reply), p.shown(), reply, p.hdr, p.data)
}
